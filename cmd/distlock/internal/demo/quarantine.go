package demo

import "strings"

// quarantined is the role of actors in the scenes about Options.Quarantine.
var quarantined = role{TTL: shortTTL, Margin: timeToStop, Quarantine: shortTTL}

const quarantineNote = "With distlock's option Quarantine, a server that may have lost locks grants none for one TTL, the length " +
	"of a lease. That is 3 s here. A new server waits too, since it looks like one that has forgotten everything."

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
