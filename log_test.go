package distlock_test

import (
	"log/slog"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/lib/memserver"
)

func (l *logText) at(level slog.Level) distlock.Option {
	return distlock.WithLogger(slog.New(slog.NewJSONHandler(l, &slog.HandlerOptions{Level: level})))
}

// count returns how many records have the message, and how many more the log says it has left out.
func (l *logText) count(msg string) (logged, leftOut int) {
	for _, m := range regexp.MustCompile(`"warning":"`+msg+`","count":(\d+)`).FindAllStringSubmatch(l.String(), -1) {
		n, _ := strconv.Atoi(m[1])
		leftOut += n
	}
	return strings.Count(l.String(), `"msg":"distlock: `+msg+`"`), leftOut
}

func TestOutageDoesNotFloodTheLog(t *testing.T) {
	each(t, func(e *env) {
		const names = 40
		var out logText
		var seen events
		l := e.locker("a", out.at(slog.LevelInfo), distlock.WithObserver(seen.observe))
		var released []*distlock.Lock
		for i := range names {
			e.lock(l, "lost"+strconv.Itoa(i))
			released = append(released, e.lock(l, "released"+strconv.Itoa(i)))
		}
		e.inject(memserver.Fault{Times: -1, Kind: memserver.FailBefore})
		var wg sync.WaitGroup
		for i, lk := range released {
			wg.Go(func() { _ = lk.Unlock() })
			wg.Go(func() { _, _ = l.Lock(bg, "wanted"+strconv.Itoa(i), distlock.WithWait(time.Second)) })
		}
		wg.Wait()
		time.Sleep(ttl + 10*time.Second)

		most := 10 * int(1+ttl/(10*time.Second))
		for kind, msg := range map[distlock.EventKind]string{
			distlock.EventWaiting:  "waiting for the server",
			distlock.EventFailed:   "failed",
			distlock.EventRenewed:  "renewal failed",
			distlock.EventReleased: "release not confirmed yet",
		} {
			logged, leftOut := out.count(msg)
			if all := len(seen.of(kind)); all < names || logged < 10 || logged > most || logged+leftOut != all {
				e.Errorf("%s: of %d events, %d were logged and %d counted; want 10 to %d logged, and the rest counted", msg, all, logged, leftOut, most)
			}
		}
		if logged, _ := out.count("lost"); logged != names {
			e.Errorf("%d of %d losses were logged", logged, names)
		}
	})
}

func TestLogLimitStartsAgainAndEndsAtClose(t *testing.T) {
	for level, want := range map[slog.Level]int{slog.LevelWarn: 20, slog.LevelDebug: 30} {
		bubble(t, kind{}, func(e *env) {
			var out logText
			l := e.locker("a", out.at(level))
			e.inject(memserver.Fault{Op: memserver.Acquire, Times: -1, Kind: memserver.FailBefore})
			for range 2 {
				time.Sleep(11 * time.Second)
				for range 15 {
					_, err := l.TryLock(bg, "n")
					e.is(err, memserver.ErrInjected)
				}
			}
			e.is(l.Close(), nil)
			if logged, leftOut := out.count("failed"); logged != want || leftOut != 30-want {
				e.Errorf("at level %v, %d were logged and %d counted; want %d and %d", level, logged, leftOut, want, 30-want)
			}
		})
	}
}

func TestEachLossThatUnlockFindsIsLogged(t *testing.T) {
	bubble(t, kind{}, func(e *env) {
		var out logText
		l := e.locker("a", out.at(slog.LevelWarn))
		e.inject(memserver.Fault{Op: memserver.Release, Times: -1, Kind: memserver.LoseReply, Err: distlock.ErrNotHeld})
		for range 15 {
			e.is(e.lock(l, "n").Unlock(), distlock.ErrLost)
		}
		if logged, _ := out.count("lock was gone before its release"); logged != 15 {
			e.Errorf("%d of 15 losses were logged:\n%s", logged, out.String())
		}
	})
}
