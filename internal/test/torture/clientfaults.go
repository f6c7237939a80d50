//go:build linux

package torture

import (
	"time"

	"example.com/distlock/internal/harness/faultproxy"
)

// processFaults hit one worker at a time.
func processFaults(machines []*machine) []Fault {
	on := func(kind string, cause func(*Step, *machine)) Fault {
		return Fault{Kind: kind, Lane: "process", Cause: func(s *Step) {
			m := Pick(s.Rand, machines)
			s.Describe("%s", m.settings.Name)
			cause(s, m)
		}}
	}
	restart := func(s *Step, m *machine) {
		m.start(s.T)
		m.send(s.T, command{Work: s.Round})
	}
	return []Fault{
		on("client frozen", func(s *Step, m *machine) {
			m.must(s.T, m.process.Freeze())
			s.Wait()
			m.must(s.T, m.process.Thaw())
		}),
		on("client killed", func(s *Step, m *machine) {
			m.kill(s.T)
			restart(s, m)
		}),
		on("client closed", func(s *Step, m *machine) {
			m.end(s.T, command{Close: true})
			restart(s, m)
		}),
	}
}

// networkFaults hit the links of m to some of the servers, or to all.
func networkFaults(m *machine) []Fault {
	on := func(kind string, disturb func(*Step, *faultproxy.Proxy)) Fault {
		return Fault{Kind: kind, Lane: "network of " + m.settings.Name, Activity: Seldom, Cause: func(s *Step) {
			links := Some(s.Rand, m.links)
			var servers []string
			for _, p := range links {
				disturb(s, p)
				servers = append(servers, p.Target())
			}
			s.Describe("between %s and %v", m.settings.Name, servers)
			s.Wait()
			// After a cut, what was sent either arrives late or is lost with its connection.
			reset := s.Rand.IntN(3) == 0
			for _, p := range links {
				if reset {
					p.Reset()
				}
				p.Heal()
			}
		}}
	}
	return []Fault{
		on("partition", func(_ *Step, p *faultproxy.Proxy) { p.Cut() }),
		on("requests cut", func(_ *Step, p *faultproxy.Proxy) { p.CutRequests() }),
		on("replies cut", func(_ *Step, p *faultproxy.Proxy) { p.CutReplies() }),
		on("delay", func(s *Step, p *faultproxy.Proxy) { p.Delay(dice{s.Rand}.duration(time.Millisecond, m.settings.TTL/2)) }),
		on("replies swallowed", func(s *Step, p *faultproxy.Proxy) { p.SwallowReplies(1 + s.Rand.IntN(4)) }),
		on("replies reset", func(s *Step, p *faultproxy.Proxy) { p.FailReplies(1 + s.Rand.IntN(8)) }),
		on("connections refused", func(_ *Step, p *faultproxy.Proxy) {
			p.Refuse()
			p.Reset()
		}),
	}
}
