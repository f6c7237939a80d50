//go:build unix

package supervise

import (
	"syscall"
	"testing"
	"time"
)

func TestRelay(t *testing.T) {
	at := func(ms int) instant { return instant(time.Duration(ms) * time.Millisecond) }
	term := func(ms int) notice { return notice{Signal: syscall.SIGTERM, At: at(ms)} }
	echo := func(ms int) notice { return notice{syscall.SIGTERM, at(ms), byWitness} }
	own := func(ms int) notice { return notice{syscall.SIGTERM, at(ms), bySupervisor} }
	for name, c := range map[string]struct {
		notices []notice
		reach   reach
	}{
		"to the program alone":         {[]notice{term(2000)}, reachedNone},
		"witness first":                {[]notice{echo(1990), term(2000)}, reachedGroup},
		"witness last":                 {[]notice{term(2000), echo(2090)}, reachedGroup},
		"to the program, then group":   {[]notice{term(2000), term(2001), echo(2001)}, reachedGroup},
		"echo of an earlier signal":    {[]notice{echo(1500), term(2000)}, reachedNone},
		"echo of another signal":       {[]notice{{syscall.SIGINT, at(2000), byWitness}, term(2000)}, reachedNone},
		"before the command began":     {[]notice{term(999), echo(1001)}, reachedNone},
		"noticed after it began":       {[]notice{echo(999), term(1001)}, reachedNone},
		"to the supervisor alone":      {[]notice{own(2000)}, reachedNone},
		"to all":                       {[]notice{term(2000), own(2001), echo(2002)}, reachedAll},
		"only the supervisor is early": {[]notice{term(1001), echo(1001), own(1000)}, reachedNone},
	} {
		r := relay{began: at(1000), latest: map[notice]instant{}}
		for _, n := range c.notices {
			r.add(n)
		}
		if sig, got := r.take(); sig != syscall.SIGTERM || got != c.reach || r.due() != never {
			t.Errorf("%s: %v, reach %v, %d more", name, sig, got, len(r.pending))
		}
	}
}
