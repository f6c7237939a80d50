package demo

import "strings"

// quarantined is the role of actors in the scenes about the quarantine. The default length would make them slow.
var quarantined = role{TTL: shortTTL, Quarantine: shortTTL}

const quarantineNote = "The quarantine is on by default: a server that may have lost locks grants none for 30 s, or for 50 s after a failover. " +
	"This scene shortens it with quarantine=3s, to the length of its leases. With a length that you choose, a new server waits too."

// quarantineOff ends the setting of a story that shows what the quarantine prevents.
const quarantineOff = `
		By default, distlock's quarantine protects Redis and Redlock from this. Unless a scene names it,
		it is turned off here, with quarantine=0.`

// waitOutQuarantine acquires a free lock on a server in quarantine, which is new, restarted or promoted.
func (a *actor) waitOutQuarantine(server string) {
	var r reply
	a.s.until("the server answers "+a.name, func() bool {
		r = a.call(request{Op: opTry})
		return r.Err == "" || strings.Contains(r.Err, "in quarantine")
	})
	a.s.expect(r.Err != "", "%s got the lock at once from the %s server", a.name, server)
	a.tell(kindRequest, "asks for the lock and is refused: the %s server is in quarantine", server)
	a.wait()
}
