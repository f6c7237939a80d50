package task

import "context"

// A Call is a function that runs in a goroutine, so that its callers can stop waiting for it. That is needed where a
// client library ignores its context, and where work must go on without its caller.
type Call[T any] struct {
	done  chan struct{}
	value T
	err   error
}

// Start calls f in a goroutine.
func Start[T any](f func() (T, error)) *Call[T] {
	c := &Call[T]{done: make(chan struct{})}
	go func() {
		c.value, c.err = f()
		close(c.done)
	}()
	return c
}

// Await returns the result of f, or the error of ctx if that ends first. f then goes on, so after an error the caller
// must not read what f writes.
func Await[T any](ctx context.Context, f func() (T, error)) (T, error) { return Start(f).Wait(ctx) }

// Done returns a channel that is closed when the function has returned.
func (c *Call[T]) Done() <-chan struct{} { return c.done }

// Result waits for the function, and returns its result.
func (c *Call[T]) Result() (T, error) {
	<-c.done
	return c.value, c.err
}

// Err is like Result, but returns only the error.
func (c *Call[T]) Err() error {
	_, err := c.Result()
	return err
}

// Wait is like Result, but returns the error of ctx if that ends first.
func (c *Call[T]) Wait(ctx context.Context) (T, error) {
	select {
	case <-c.done:
		return c.Result()
	case <-ctx.Done():
		var none T
		return none, ctx.Err()
	}
}
