package demo

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"example.com/distlock/fence"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
)

// playground has no script, so only the page plays it.
var playground = story{
	name:     "playground",
	question: "Can you break the lock?",
	setting: `Processes A and B take turns: get the lock, read a balance, work for 6 s, check the lock, and
		write the balance plus a deposit. A deposits 10, and B 50.
		The lease lasts 3 s and is renewed every second. You cause the faults.

		Freeze the holder until the other process has written, then wake it, and watch the fence. A freeze
		comes at the worst moment: after the holder's last check. Both processes read the fenced copy of
		the balance, so the next write repairs the other copy.`,
	scenes: []scene{{title: "You cause the faults", on: everyBackend, interactive: true, play: playFreely}},
}

const (
	playTime = 10 * time.Minute
	turnTime = 6 * time.Second
	restTime = time.Second
)

// A control causes or ends a fault. It names the state that the user wants, so repeating it does
// no harm.
type control struct {
	Do     string // freeze, wake, cut, heal, kill or restart
	Actor  string // except for kill and restart
	Server *int   // counted from 0; cut and heal default to all
}

func (c control) atServer() bool { return c.Do == "kill" || c.Do == "restart" }

func (c control) check(servers int) error {
	switch {
	case !c.atServer() && !slices.Contains([]string{"freeze", "wake", "cut", "heal"}, c.Do):
		return errors.New("field Do must be freeze, wake, cut, heal, kill or restart")
	case !c.atServer() && c.Actor != "A" && c.Actor != "B":
		return errors.New("field Actor must be A or B")
	case c.atServer() && c.Server == nil, c.Server != nil && (*c.Server < 0 || *c.Server >= servers):
		return fmt.Errorf("field Server must be 0 to %d", servers-1)
	}
	return nil
}

// playFreely runs both workers and all controls in one goroutine. So no actor freezes within a
// transaction, which would block the database.
func playFreely(s *stage) string {
	s.openAccount()
	s.startServers(usualSize[s.backend])
	players := make(map[string]*player)
	for i, name := range []string{"A", "B"} {
		p := &player{actor: s.actor(name, role{TTL: shortTTL, NodeTimeout: 200 * time.Millisecond, Cuttable: true})}
		p.next, p.due = p.ask, time.Now().Add(time.Duration(i)*restTime)
		p.amount = []int{depositOfA, depositOfB}[i]
		players[name] = p
	}
	restarts := make(chan restart, len(s.servers.members))
	for end := time.Now().Add(playTime); time.Now().Before(end); s.sleep(10 * time.Millisecond) {
		select {
		case c := <-s.controls:
			if c.atServer() {
				controlServer(s, c, restarts)
			} else {
				players[c.Actor].control(c)
			}
		case r := <-restarts:
			r.finish(s)
		default:
		}
		for _, p := range players {
			if p.view.State == running {
				p.next()
			}
		}
		s.update(func() { s.hint = hint(s, players["A"], players["B"]) })
	}
	return fmt.Sprintf("The playground has closed after %.0f minutes.", playTime.Minutes())
}

// hint suggests the next fault. s.mu must be held.
func hint(s *stage, a, b *player) string {
	up := 0
	for _, v := range s.serverViews {
		if v.State != dead {
			up++
		}
	}
	if b.view.Blind {
		a, b = b, a
	}
	switch all := len(s.serverViews); {
	case up <= all/2:
		return fmt.Sprintf("Servers alive: %d of %d. A lock needs %d.", up, all, all/2+1)
	case a.view.Blind && *s.databaseView.Fenced != a.balance:
		return fmt.Sprintf("%s has written. Wake %s now.", b.name, a.name)
	case a.view.Blind:
		return fmt.Sprintf("Keep %s frozen until %s has written.", a.name, b.name)
	case a.refusals+b.refusals > 0:
		return fmt.Sprintf("Late writes refused: %d. Now kill a server, or cut a link.", a.refusals+b.refusals)
	}
	return "Try to freeze the holder."
}

// A player is an actor that makes deposits again and again.
type player struct {
	*actor
	amount   int       // of each deposit
	refusals int       // of its writes
	next     func()    // does the next step if it is due; it never waits for the lock servers
	due      time.Time // the end of the rest or the work
}

// await sends a request, and makes the handling of its reply the next step.
func (p *player) await(req request, handle func(reply)) {
	p.begin(req)
	p.next = func() {
		select {
		case r := <-p.replies:
			handle(p.alive(r))
		default:
		}
	}
}

func (p *player) ask() {
	if time.Now().Before(p.due) {
		return
	}
	p.beginWaiting("waits for the lock")
	p.await(request{Op: opLock, Wait: playTime}, func(r reply) {
		if r.Err != "" {
			p.believe(idle, reply{})
			p.say("gets an error instead of the lock: %s", r.Err)
			p.rest(r)
			return
		}
		if !p.held() {
			p.say("has lost the lock before it could use it")
			p.release()
			return
		}
		p.s.firstHolder = nil // no need to compare each token with the first
		p.granted(r, "")
		if r = p.call(request{Op: opRead}); r.is(fence.ErrStale) {
			p.s.tell(kindRescue, "database", "REFUSES %s's read at the fence: its token is too small", p.name)
			p.release()
			return
		}
		p.setWork(turnTime)
		p.hasRead(r)
		p.next, p.due = p.work, time.Now().Add(turnTime)
	})
}

func (p *player) held() bool { return p.call(request{Op: opCheck}).Err == "" }

func (p *player) work() {
	switch {
	case !p.held():
		p.say("has lost the lock, so it stops without writing")
		p.release()
	case time.Now().After(p.due):
		p.commit()
	}
}

// commit writes the deposit without another check.
func (p *player) commit() {
	sum := p.balance + p.amount
	r := p.call(request{Op: opWrite, N: sum})
	p.tell(kindQuery, "writes %d + %d = %d", p.balance, p.amount, sum)
	if r.is(fence.ErrStale) {
		p.refusals++
		p.s.tell(kindHarm, "database", "accepts %s's late write in the unfenced copy: any deposit since its read is LOST", p.name)
		p.s.tell(kindRescue, "database", "REFUSES it at the fence: %s's token is too small", p.name)
	} else {
		p.succeeded(r)
	}
	p.release()
}

func (p *player) release() {
	p.setBlind(false)
	p.setWork(0)
	p.believe(idle, reply{})
	p.tell(kindRequest, "calls Unlock")
	p.await(request{Op: opUnlock}, p.rest) // if it fails, the lease expires
}

func (p *player) rest(reply) { p.next, p.due = p.ask, time.Now().Add(restTime) }

func (p *player) control(c control) {
	links, to := p.links, "the lock servers"
	if c.Server != nil {
		links, to = links[*c.Server:][:1], p.s.serverName(*c.Server)
	}
	some := func(cut bool) bool {
		return slices.ContainsFunc(links, func(link *faultproxy.Proxy) bool { return link.Faults().RequestsCut == cut })
	}
	switch {
	case c.Do == "freeze" && p.view.State == running:
		if p.view.Work > 0 && p.held() {
			p.setWork(0)
			p.setBlind(true)
			p.say("ends its work early, and checks its lock: held")
			p.next = p.commit
		}
		p.freeze()
	case c.Do == "wake" && p.view.State == frozen:
		p.thaw()
	case c.Do == "cut" && some(false):
		p.cut(links, to)
	case c.Do == "heal" && some(true):
		each(links, (*faultproxy.Proxy).Heal)
		p.s.say("network", "works again between %s and %s", p.name, to)
	}
}

// A restart runs in the background, because ZooKeeper and etcd answer only once most servers run.
type restart struct {
	server int
	err    error
}

func controlServer(s *stage, c control, done chan<- restart) {
	i := *c.Server
	switch v := &s.serverViews[i]; {
	case c.Do == "kill" && v.State == running:
		s.killServer(i)
	case c.Do == "restart" && v.State == dead:
		keepData := slices.Contains(consensus, s.backend)
		s.setServer(i, starting)
		s.showRestart(i, keepData)
		s.background.Go(func() { done <- restart{i, s.servers.members[i].Fault().Restart(s.ctx, keepData)} })
	}
}

func (r restart) finish(s *stage) {
	if errors.Is(r.err, testbed.ErrExited) {
		s.setServer(r.server, dead)
		s.say(s.serverName(r.server), "exits while it starts")
		return
	}
	s.setServer(r.server, running) // after other errors, the probe shows that it does not answer
}
