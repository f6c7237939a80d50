package conn

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/serverurl"
)

// A sentinelPoll has the latest answer of each Sentinel. It asks each on its own, so a silent one delays no other.
// Its methods need mu, except for request and view.
type sentinelPoll struct {
	ctx  context.Context // canceled by Conn.Close
	url  *serverurl.URL
	warn func(error)
	mu   *sync.Mutex

	known   map[string]*sentinel // by address; one Sentinel may have several
	changed chan struct{}        // closed and replaced when a request ends
	refused bool                 // some Sentinel has answered with ErrNoLists
}

type sentinel struct {
	redisconn.SentinelView
	viewed time.Time // when the request for that view began; zero if there is none
	asked  time.Time // when the latest request began
	asking bool
	err    error // of the latest request that has ended

	idle *redisconn.SentinelConn // kept for the next vote
	keep func() bool             // stops the closing of idle, unless it is too late
}

const (
	askTimeout = 3 * time.Second

	// keepIdle spares the Sentinels a login for each vote, also of a Client that only renews a lock.
	keepIdle = 15 * time.Second

	// While a primary is in doubt, the pause between two requests to a Sentinel is a quarter of that time, within these limits.
	minAskPause, maxAskPause = 100 * time.Millisecond, 4 * time.Second

	// Otherwise a Client in use asks this often for the list of replicas, or sooner if the primary has one that it lacks.
	listEvery, listSoon = 10 * time.Minute, 30 * time.Second

	// forgetAfter is how long the view of a Sentinel that fails is kept while others answer.
	forgetAfter = time.Minute
)

// list asks the Sentinels of the URL for their lists, unless it has done so within pause.
func (p *sentinelPoll) list(pause time.Duration) { p.ask(p.url.Hosts, pause, 0) }

// callVote is like list, but asks all Sentinels, and keeps the connections for a while.
func (p *sentinelPoll) callVote(pause time.Duration) { p.ask(p.addresses(), pause, keepIdle) }

func (p *sentinelPoll) ask(addrs []string, pause, keep time.Duration) {
	for _, addr := range addrs {
		if p.known[addr] == nil {
			p.known[addr] = new(sentinel)
		}
		if s := p.known[addr]; !s.asking && time.Since(s.asked) >= pause && p.ctx.Err() == nil {
			s.asked, s.asking = time.Now(), true
			go p.request(s, addr, keep)
		}
	}
}

func (p *sentinelPoll) request(s *sentinel, addr string, keep time.Duration) {
	view, err := p.view(s, addr, keep)

	p.mu.Lock()
	if s.asking, s.err = false, err; err == nil {
		s.SentinelView, s.viewed = view, s.asked
		p.forget()
	}
	close(p.changed)
	p.changed = make(chan struct{})
	warn := errors.Is(err, redisconn.ErrNoLists) && !p.refused && p.ctx.Err() == nil
	p.refused = p.refused || warn
	p.mu.Unlock()

	if warn {
		p.warn(fmt.Errorf("on the Sentinel %s, %w, so a primary that is cut off may go on granting locks; "+
			"give sentinel_user the ACL rules +sentinel|replicas +sentinel|sentinels", addr, err))
	}
}

// view asks one Sentinel. It needs no lock, since only a running request uses the connection of s.
func (p *sentinelPoll) view(s *sentinel, addr string, keep time.Duration) (redisconn.SentinelView, error) {
	ctx, cancel := context.WithTimeout(p.ctx, askTimeout)
	defer cancel()
	conn, reused := s.idle, s.idle != nil && s.keep()
	if s.idle = nil; !reused {
		var err error
		if conn, err = redisconn.DialSentinel(ctx, p.url, addr); err != nil {
			return redisconn.SentinelView{}, err
		}
	}
	view, err := conn.View(ctx)
	if err != nil {
		if conn.Close(); reused && ctx.Err() == nil && !redisconn.TimedOut(err) { // the Sentinel may have been restarted
			return p.view(s, addr, keep)
		}
		return view, err
	}
	idle, end := context.WithTimeout(p.ctx, keep)
	stop := context.AfterFunc(idle, conn.Close)
	s.idle, s.keep = conn, func() bool { defer end(); return stop() }
	return view, nil
}

// forget drops what only the Sentinels that are gone have said.
func (p *sentinelPoll) forget() {
	for _, s := range p.known {
		if s.err != nil && time.Since(s.viewed) > forgetAfter {
			s.SentinelView, s.viewed = redisconn.SentinelView{}, time.Time{}
		}
	}
	addrs := p.addresses()
	maps.DeleteFunc(p.known, func(addr string, _ *sentinel) bool { return !slices.Contains(addrs, addr) })
}

// refresh keeps the list of replicas up to date. connected has those that follow the primary.
func (p *sentinelPoll) refresh(connected map[string]time.Time) {
	pause := listEvery
	servers, _ := p.servers()
	for addr := range connected {
		if !slices.Contains(servers, addr) {
			pause = listSoon
		}
	}
	p.list(pause)
}

// await releases mu until a request ends, or for at most pause. It returns false if none is running, or if ctx has ended.
func (p *sentinelPoll) await(ctx context.Context, pause time.Duration) bool {
	running := false
	for _, s := range p.known {
		running = running || s.asking
	}
	if !running || ctx.Err() != nil {
		return false
	}
	changed := p.changed
	p.mu.Unlock()
	defer p.mu.Lock()
	select {
	case <-changed:
	case <-time.After(pause):
	case <-ctx.Done():
	}
	return true
}

// addresses returns those of the URL, and those that the Sentinels announce. Behind NAT, only the former work.
func (p *sentinelPoll) addresses() []string {
	addrs := slices.Clone(p.url.Hosts)
	for _, s := range p.known {
		addrs = slices.AppendSeq(addrs, maps.Values(s.Peers))
	}
	slices.Sort(addrs)
	return slices.Compact(addrs)
}

// servers returns all that some Sentinel takes for the primary or a replica. So the list holds after a failover too.
// known is false until a Sentinel has given its list, or has refused to.
func (p *sentinelPoll) servers() (addrs []string, known bool) {
	for _, s := range p.known {
		if !s.viewed.IsZero() {
			addrs = append(append(addrs, s.Primary), s.Replicas...)
		}
	}
	slices.Sort(addrs)
	return addrs, len(addrs) > 0 || p.refused
}

// A vote is what the Sentinels say about a primary.
type vote struct {
	at      time.Time // a majority has named it at this time or later; zero if none has
	naming  int       // those whose latest request has succeeded, and names it
	total   int
	failure string // what one of the others has said
}

// vote counts the Sentinels as they do in an election: with those that are down.
func (p *sentinelPoll) vote(primary string) (v vote) {
	var views, voters []*sentinel
	for _, addr := range slices.Sorted(maps.Keys(p.known)) {
		s := p.known[addr]
		if !s.viewed.IsZero() {
			views, v.total = append(views, s), max(v.total, len(s.Peers)+1)
		}
		if s.err != nil && v.failure == "" {
			v.failure = fmt.Sprintf("%s: %v", addr, s.err)
		} else if s.err == nil && s.Primary != primary && s.Primary != "" {
			v.failure = fmt.Sprintf("%s names %s", addr, s.Primary)
		}
	}
	slices.SortFunc(views, func(a, b *sentinel) int { return b.viewed.Compare(a.viewed) })
	for _, s := range views {
		if s.Primary != primary || slices.ContainsFunc(voters, s.mayBe) {
			continue
		}
		if voters = append(voters, s); len(voters) == v.total/2+1 {
			v.at = s.viewed
		}
		if s.err == nil && time.Since(s.viewed) < askTimeout+maxAskPause {
			v.naming++
		}
	}
	return v
}

// mayBe reports whether two addresses may lead to the same Sentinel. SENTINEL MYID would need Redis 6.2 and another
// permission. But each of two different Sentinels lists one that the other does not list: the other.
func (s *sentinel) mayBe(other *sentinel) bool {
	return !s.listsMoreThan(other) || !other.listsMoreThan(s)
}

func (s *sentinel) listsMoreThan(other *sentinel) bool {
	for id := range s.Peers {
		if _, both := other.Peers[id]; !both {
			return true
		}
	}
	return false
}
