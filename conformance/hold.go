package conformance

import (
	"errors"
	"strconv"
	"time"

	"example.com/distlock"
)

// holds passes a detached lock through three Clients.
func (e *env) holds() {
	a, b, c, name := e.locker(), e.locker(), e.locker(), e.name("x")
	extends := !errors.Is(b.Extend(e.ctx, name, 0, e.long), distlock.ErrUnsupported)
	length := e.long
	if extends {
		length = e.renewTTL()
		e.dependOn(length)
	}
	first := e.take(a, name, distlock.WithFixedLease(length), distlock.WithMetadata("cart 7"))
	if e.caps.SharedSession && !extends {
		e.wantErr("Detach on a session", first.Detach(), distlock.ErrUnsupported)
		e.held(first)
		return
	}
	e.detach(first)
	e.wantErr("Unlock after Detach", first.Unlock(), distlock.ErrNotHeld)
	e.close(a)
	if extends {
		began := time.Now()
		for _, d := range []time.Duration{e.long, time.Nanosecond} { // the second must not shorten it
			if !e.extend(b, first, d) {
				e.unlessStalled().Fatal("Extend of a hold returned ErrNotHeld")
			}
		}
		e.wantHold(c, first, "cart 7", began.Add(e.long))
		e.raceWithExpiry(b, c, length) // takes longer than the first lease
	}
	e.refused(b, name)
	e.forceUnlock(c, name, first.Token())
	if extends && e.extend(b, first, e.long) {
		e.Error("Extend of a released hold returned nil")
	}

	began := time.Now()
	second := e.take(c, name, distlock.WithFixedLease(e.long), distlock.WithMetadata("cart 8"))
	e.follows(second, first)
	e.detach(second)
	e.eventually("ForceUnlock with the old token returns ErrNotHeld", func() bool {
		return errors.Is(b.ForceUnlock(e.ctx, name, first.Token()), distlock.ErrNotHeld)
	})
	if extends {
		if e.extend(b, first, e.longest()) {
			e.Error("Extend with an old token returned nil")
		}
		e.wantHold(b, second, "cart 8", began.Add(e.long))
	}
	e.refused(c, name)
	e.forceUnlock(b, name, second.Token())
	e.follows(e.take(c, name), second) // its own Client does not remember it either

	if e.caps.Sharing {
		reader := e.take(c, e.name("shared"), distlock.WithFixedLease(e.long), distlock.Shared())
		e.wantErr("Detach of a shared lock", reader.Detach(), distlock.ErrInvalid)
		if b.Extend(e.ctx, reader.Name(), reader.Token(), e.long) == nil {
			e.Error("Extend of a shared lock returned nil")
		}
		e.held(reader)
	}
}

// raceWithExpiry extends holds around their ends, while a rival waits for each. Exactly one of the two must win.
func (e *env) raceWithExpiry(l, rival *distlock.Client, length time.Duration) {
	e.Helper()
	type race struct {
		hold     *distlock.Lock
		at       time.Time
		rival    *pending
		extended bool
	}
	var races []*race
	for i, ms := range []int{-100, -2, -1, 0, 1, 100, 700} { // etcd looks for expired leases twice a second
		hold := e.take(l, e.name(strconv.Itoa(i)), distlock.WithFixedLease(length))
		e.detach(hold)
		at := e.inspect(l, hold.Name()).Expires.Add(time.Duration(ms) * time.Millisecond)
		races = append(races, &race{hold: hold, at: at, rival: e.start(e.ctx, rival, hold.Name())})
	}
	for _, r := range races {
		e.sleep(time.Until(r.at), "the hold comes to its end")
		r.extended = e.extend(l, r.hold, e.long)
	}
	for _, r := range races {
		if r.extended {
			if holder := e.inspect(l, r.hold.Name()); holder.Token != r.hold.Token() {
				e.Fatalf("Extend with token %d returned nil, but then Inspect returns %+v", r.hold.Token(), holder)
			}
			r.rival.mustWait("Extend has returned nil")
			e.forceUnlock(l, r.hold.Name(), r.hold.Token())
		}
	}
	for _, r := range races {
		next := r.rival.got()
		e.follows(next, r.hold)
		if e.extend(l, r.hold, e.long) {
			e.Error("Extend returned nil while a rival has the lock")
		}
		e.unlock(next)
	}
}

// longest returns a time that is clearly longer than e.long, if the backend allows one.
func (e *env) longest() time.Duration {
	if e.caps.MaxTTL > 0 {
		return min(4*e.long, e.caps.MaxTTL)
	}
	return 4 * e.long
}

func (e *env) detach(lk *distlock.Lock) {
	e.Helper()
	if err := lk.Detach(); err != nil {
		e.unlessStalled().Fatalf("Detach: %v", err)
	}
}

// extend calls Extend, and retries after network errors. It returns false after ErrNotHeld.
func (e *env) extend(l *distlock.Client, hold *distlock.Lock, d time.Duration) bool {
	e.Helper()
	var err error
	e.eventually("the server answers Extend", func() bool {
		err = l.Extend(e.ctx, hold.Name(), hold.Token(), d)
		return !errors.Is(err, distlock.ErrUnavailable)
	})
	if err != nil && !errors.Is(err, distlock.ErrNotHeld) {
		e.Fatalf("Extend: %v", err)
	}
	return err == nil
}

// wantHold checks that Inspect describes a hold that ends at about the given time.
func (e *env) wantHold(l *distlock.Client, hold *distlock.Lock, metadata string, end time.Time) {
	e.Helper()
	info := e.inspect(l, hold.Name())
	if info.Token != hold.Token() || info.Metadata != metadata {
		e.unlessStalled().Fatalf("Inspect of a hold: %+v, want token %d and %q", info, hold.Token(), metadata)
	}
	if off := info.Expires.Sub(end); off < -e.long/10 || off > e.long/2 {
		e.unlessStalled().Errorf("a hold expires at %v, want about %v", info.Expires, end)
	}
}
