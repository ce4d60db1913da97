package quorate

import (
	"context"
	"sync"
	"time"
)

// errorLifetime is how long a lazy value remembers a failure. It keeps a busy client with a wrong password from
// flooding the members with logins.
const errorLifetime = time.Second

// A lazy is a value that the first caller fetches for all, such as a token. The fetch runs in a goroutine of its own,
// so it completes even if every caller has a short deadline.
type lazy[T comparable] struct {
	mutex   sync.Mutex
	current *fetch[T]
}

type fetch[T any] struct {
	done     chan struct{}
	value    T // this field and the next are written under the mutex, before done is closed
	err      error
	failedAt int64
}

func (l *lazy[T]) get(ctx context.Context, c *Client, load func() (T, error)) (T, error) {
	var none T
	f := l.start(c, load)

	select {
	case <-f.done:
		return f.value, f.err
	case <-ctx.Done():
		return none, interrupted(ctx, c.recentFailure())
	case <-c.closed.Done():
		return none, errClosed()
	}
}

// start returns the current fetch, or begins one.
func (l *lazy[T]) start(c *Client, load func() (T, error)) *fetch[T] {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	if f := l.current; f != nil && (f.err == nil || isRecent(f.failedAt, errorLifetime)) {
		return f
	}

	f := &fetch[T]{done: make(chan struct{})}
	l.current = f
	c.spawn(func() {
		value, err := load()

		l.mutex.Lock()
		defer l.mutex.Unlock()
		f.value, f.err, f.failedAt = value, err, uptime()
		close(f.done)
	})
	return f
}

// peek returns the value, or the zero value if there is none yet.
func (l *lazy[T]) peek() (value T) {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	if l.current != nil {
		value = l.current.value
	}
	return value
}

// discard makes the next caller fetch a new value, unless stale has been replaced already.
func (l *lazy[T]) discard(stale T) {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	if l.current != nil && l.current.value == stale {
		l.current = nil
	}
}
