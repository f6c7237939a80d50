package conn

import (
	"context"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock/internal/serverurl"
)

// A primaryCheck keeps a Client from relying on a primary that the Sentinels have replaced. In a partition, that primary
// would go on granting locks for longer than any quarantine.
//
// A reply counts only if one of these was true within the last patience:
//
//   - All replicas that the Sentinels list followed this primary, so none had been promoted. One replica is not enough,
//     since it may be cut off together with the primary.
//   - A majority of all Sentinels named this primary.
//
// So locks go on if only replicas are down, or only Sentinels. Package internal/test/model/redis checks the rule.
//
// The primary reports on its replicas in the round trip of a call, and the Sentinels vote only if that is not enough.
// There is no timer, so an idle Client sends nothing.
type primaryCheck struct {
	primary  func() string // the address to which the client's connections lead
	patience time.Duration

	// These spare most calls the mutex.
	read     atomic.Pointer[sighting] // the latest report of the primary
	vouched  atomic.Pointer[sighting] // the latest evidence that has sufficed
	refusing atomic.Bool              // the latest verdict was a refusal

	mu        sync.Mutex
	acks      map[string]time.Time // of each replica: it has followed the primary of read at this time or later
	switched  time.Time            // when that primary first reported
	sentinels sentinelPoll
}

// A sighting says that something was known about a primary at a time.
type sighting struct {
	primary string
	at      time.Time
}

func (s *sighting) within(age time.Duration, primary string) bool {
	return s != nil && s.primary == primary && time.Since(s.at) < age
}

// The patience is a third of the quarantine, within these limits.
const (
	minPatience = 5 * time.Second  // between two reports, a healthy replica can seem to have been silent for 4 s
	maxPatience = 10 * time.Second // half of quarantine.Overlap; the Sentinels have the rest to learn of a promotion
)

// PrepareCheck asks the Sentinels of u for their replicas, in the background. The Client must be that of u. Call it
// before the first request, which then hides the time that this takes.
func (c *Conn) PrepareCheck(u *serverurl.URL, quarantine time.Duration, warn func(error)) {
	p := &primaryCheck{primary: c.Locator.Primary, patience: min(max(quarantine/3, minPatience), maxPatience)}
	p.sentinels = sentinelPoll{ctx: c.closed, url: u, warn: warn, mu: &p.mu, known: map[string]*sentinel{}, changed: make(chan struct{})}
	c.check.CompareAndSwap(nil, p)
	p = c.check.Load()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sentinels.list(0)
}

// ChecksPrimary reports whether a reply of the server may fail to count, since the server may have been replaced.
func (c *Conn) ChecksPrimary() bool { return c.check.Load() != nil }

// checked calls request, which reports whether the server has answered. The error says that the answer does not count.
// Unless that is news, request is not called: a grant that its caller may not use would be in the way of other Clients.
func (c *Conn) checked(ctx context.Context, request func() (answered bool)) error {
	p := c.check.Load()
	if p == nil {
		request()
		return nil
	}
	if p.refusing.Load() {
		if p.due() {
			c.runOrLeave(ctx, nil, confirmed) // only for the report
		}
		if err := c.verdict(ctx, p, p.primary()); err != nil {
			return err
		}
	}
	for range 2 { // after a switch during the request, either server may have answered
		primary := p.primary()
		if !request() {
			return nil
		}
		if p.primary() == primary {
			return c.verdict(ctx, p, primary)
		}
	}
	return c.At(errSwitching)
}

func (c *Conn) verdict(ctx context.Context, p *primaryCheck, primary string) error {
	if !p.refusing.Load() && p.vouched.Load().within(p.fresh(), primary) {
		return nil
	}
	err := p.await(ctx, primary)
	if p.refusing.Store(err != nil); err != nil {
		c.successor.start(c.closed) // go-redis may have missed a switch
		return c.At(err)
	}
	return nil
}

// fresh returns the age from which evidence is renewed in the background, so that a busy Client never waits for it.
func (p *primaryCheck) fresh() time.Duration { return p.patience * 3 / 4 }

// await returns nil if there is evidence for primary, or if the Sentinels give it in time.
func (p *primaryCheck) await(ctx context.Context, primary string) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		followed, silent := p.followed(primary)
		vote := p.sentinels.vote(primary)
		evidence := &sighting{primary, later(followed, vote.at)}
		doubt := time.Since(later(evidence.at.Add(p.fresh()), p.switched))
		pause := min(max(doubt/4, minAskPause), maxAskPause)
		if !evidence.within(p.fresh(), primary) {
			p.sentinels.callVote(pause)
		}
		if evidence.within(p.patience, primary) {
			p.vouched.Store(evidence)
			return nil
		}
		if !p.sentinels.await(ctx, pause) {
			return &replacedError{primary: primary, silent: silent, vote: vote}
		}
	}
}

// followed returns a time at which no replica had been promoted, and the one that has been silent for longest.
func (p *primaryCheck) followed(primary string) (at time.Time, silent string) {
	servers, known := p.sentinels.servers()
	if !known {
		return at, ""
	}
	var acks map[string]time.Time
	if read := p.read.Load(); read != nil && read.primary == primary {
		acks = p.acks
	}
	at = time.Now()
	for _, addr := range servers {
		if addr != primary && acks[addr].Before(at) {
			at, silent = acks[addr], addr
		}
	}
	return at, silent
}

// due reports whether the next request should also ask the primary about its replicas.
func (p *primaryCheck) due() bool {
	return p != nil && !p.read.Load().within(p.patience/5, p.primary())
}

// record takes the reply to an INFO replication that was sent at a sighting.
func (p *primaryCheck) record(sent sighting, info string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.primary() != sent.primary {
		return
	}
	if last := p.read.Swap(&sent); last == nil || last.primary != sent.primary {
		p.acks, p.switched = map[string]time.Time{}, sent.at
	}
	for addr, lag := range replicaLags(info) {
		p.acks[addr] = later(p.acks[addr], sent.at.Add(-lag))
	}
	for addr, at := range p.acks {
		if time.Since(at) > p.patience {
			delete(p.acks, addr)
		}
	}
	p.sentinels.refresh(p.acks)
}

// replicaLags reads INFO replication. For each replica that is in sync, it returns the longest time that can have passed
// since its last acknowledgement.
func replicaLags(info string) map[string]time.Duration {
	lags := map[string]time.Duration{}
	for line := range strings.Lines(info) {
		_, list, _ := strings.Cut(strings.TrimSpace(line), ":")
		field := map[string]string{}
		for pair := range strings.SplitSeq(list, ",") {
			name, value, _ := strings.Cut(pair, "=")
			field[name] = value
		}
		if seconds, err := strconv.ParseUint(field["lag"], 10, 31); err == nil && field["state"] == "online" {
			lags[net.JoinHostPort(field["ip"], field["port"])] = time.Duration(seconds+1) * time.Second // Redis counts whole ones
		}
	}
	return lags
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
