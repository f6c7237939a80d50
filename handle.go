package distlock

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync/atomic"
	"time"

	"example.com/distlock/internal/share"
)

// A handle is what a holder knows of one Lock.
type handle struct {
	lost   atomic.Pointer[chan struct{}] // nil until somebody asks for it, or the lock is lost
	scoped atomic.Bool                   // the function of Do or the like has begun; see beginScope

	// Only the holder uses these, and calls end and keep. It does so under its mutex.
	unlocked  bool                 // Unlock was called
	releases  bool                 // that call has begun the release
	confirmed bool                 // an Unlock has returned nil for the release
	contexts  map[any]*workContext // those that Context has returned, by parent, until they end
	err       error                // nil while this handle holds the lock; then the reason why not
}

// A workContext is a context that Lock.Context has returned.
type workContext struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	forget func() bool // stops the call that removes it when its parent ends
}

var closedChan = func() chan struct{} { ch := make(chan struct{}); close(ch); return ch }()

// lostChan returns the channel of Lock.Lost.
func (hd *handle) lostChan() <-chan struct{} {
	if hd.lost.Load() == nil {
		hd.lost.CompareAndSwap(nil, new(make(chan struct{})))
	}
	return *hd.lost.Load()
}

// end ends hd with the reason why, unless it has ended before. It closes the Lost channel last, so that
// a user who sees it closed also sees the error and the ended contexts.
func (hd *handle) end(why error) {
	if hd.err != nil {
		return
	}
	hd.err = why
	for _, w := range hd.contexts {
		w.forget()
		w.cancel(why)
	}
	hd.contexts = nil
	if !errors.Is(why, ErrReleased) && !hd.lost.CompareAndSwap(nil, &closedChan) {
		close(*hd.lost.Load())
	}
}

func (hd *handle) keep(key any, w *workContext) {
	if hd.contexts == nil {
		hd.contexts = map[any]*workContext{}
	}
	hd.contexts[key] = w
}

// notHeldError returns the error of a call on a handle that has ended with why.
func notHeldError(why error) error {
	if errors.Is(why, ErrReleased) {
		return ErrNotHeld
	}
	return why
}

// err returns nil while hd holds the lock, and then the reason why not.
func (h *holder) err(hd *handle) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return hd.err
}

// validUntil returns when the lease or the first limit ends, or zero if hd has ended.
func (h *holder) validUntil(hd *handle) time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	if hd.err != nil {
		return time.Time{}
	}
	return h.limits.earlier(h.attempt.Lease().End())
}

// context returns a context that carries h, and ends with ctx or hd.
func (h *holder) context(ctx context.Context, hd *handle) context.Context {
	// A loop may call Context as long as it holds the lock, so each parent has one context.
	var parent any = ctx
	if !reflect.ValueOf(ctx).Comparable() {
		parent = new(byte) // has no equal
	}
	// Do not hold the mutex here: the Err of ctx may use the lock.
	work, cancel := context.WithCancelCause(h.carry(ctx))
	h.mu.Lock()
	defer h.mu.Unlock()
	if hd.err != nil {
		cancel(hd.err)
		return work
	}
	if w := hd.contexts[parent]; w != nil {
		cancel(nil)
		return w.ctx
	}
	w := &workContext{ctx: work, cancel: cancel}
	hd.keep(parent, w)
	w.forget = context.AfterFunc(work, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(hd.contexts, parent)
	})
	return work
}

// cancelAtEnd makes another context end with hd, at the same moment as those of Lock.Context.
func (h *holder) cancelAtEnd(hd *handle, cancel context.CancelCauseFunc) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if hd.err != nil {
		cancel(hd.err)
		return
	}
	w := &workContext{cancel: cancel, forget: func() bool { return true }}
	hd.keep(w, w)
}

// heldKey is the key under which a context carries a holder.
type heldKey struct {
	c    *Client
	name string
}

func (h *holder) carry(ctx context.Context) context.Context {
	return context.WithValue(ctx, heldKey{h.c, h.attempt.Name()}, h)
}

// reenter handles a call of Lock whose ctx already carries the lock. It returns another
// handle on the lock if cfg allows that, and the lock is exclusive or has cfg's limit. Otherwise it returns
// an error, since Lock could wait for ever. It returns nil, nil if ctx carries no lock called name that is still held.
//
// The handles are counted here and not at the server, so that every request can be repeated
// after a lost reply.
func (c *Client) reenter(ctx context.Context, name string, cfg *lockConfig) (*Lock, error) {
	if c.queues.Holder(name, func(*holder) bool { return true }) == nil { // saves the search of ctx
		return nil, nil
	}
	h, _ := ctx.Value(heldKey{c, name}).(*holder)
	if h == nil {
		return nil, nil
	}
	h.checkLoss()
	return h.reenter(cfg)
}

// reenter returns another handle, or nil and nil if h has ended.
func (h *holder) reenter(cfg *lockConfig) (*Lock, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ended {
		return nil, nil
	}
	if err := share.Check(cfg.limit, h.attempt.Limit()); err != nil {
		return nil, err
	}
	if cfg.limit < h.attempt.Limit() {
		return nil, fmt.Errorf("%w, and a shared lock cannot become exclusive", errDeadlock{})
	}
	if !cfg.reentrant {
		return nil, errDeadlock{}
	}
	l := &Lock{h: h}
	if h.others == nil {
		h.others = map[*handle]bool{}
	}
	h.others[&l.handle] = true
	return l, nil
}

// errDeadlock matches ErrDeadlock and ErrHeld.
type errDeadlock struct{}

func (errDeadlock) Error() string   { return ErrDeadlock.Error() }
func (errDeadlock) Unwrap() []error { return []error{ErrDeadlock, ErrHeld} }
