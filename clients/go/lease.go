package quorate

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"
)

const (
	// An outage can begin just before a renewal is due, so frequent renewals let a lease survive a longer one.
	renewalsPerTTL = 5

	// repeatIntervalMax is how soon a renewal without a response is repeated, however long the TTL is.
	repeatIntervalMax = 2 * time.Second

	// keptTTLMin leaves a lease some time beyond its margin. The members' own minimum is usually higher.
	keptTTLMin = 200 * time.Millisecond
)

// A lease is renewed by the client's [renewer] until its context ends.
type lease struct {
	client   *Client
	id       uint64
	ttl      time.Duration
	ctx      context.Context
	end      context.CancelCauseFunc
	lost     error  // ErrLockLost or ErrLeaseLost
	answered signal // fires when a renewal has succeeded, or has been rejected

	mutex     sync.Mutex
	deadline  time.Time // the cluster does not let the lease expire before this time
	isHeld    bool      // whether the lease ends at its deadline; a waiter's can outlast an outage
	askedAt   time.Time // when the newest renewal began
	isPending bool      // whether that renewal still needs a response
	rejection error     // the response, unless it was a success

	// later runs once in the background, if the lease still lasts at laterAt.
	later   func()
	laterAt time.Time
}

// checkTTL returns the TTL of a lease that is to be renewed, in the whole milliseconds that the cluster stores.
func checkTTL(of string, ttl time.Duration) (time.Duration, error) {
	if ttl < keptTTLMin {
		return 0, errInvalid(fmt.Sprintf("the TTL of %s is %v, but must be at least %v", of, ttl, keptTTLMin))
	}
	return ttl.Truncate(time.Millisecond), nil
}

// keepLease starts to renew a lease whose grant was requested at the time sent. Its context has the values of ctx.
func (c *Client) keepLease(ctx context.Context, id uint64, ttl time.Duration, sent time.Time, lost error) *lease {
	l := &lease{client: c, id: id, ttl: ttl, lost: lost, askedAt: sent}
	l.ctx, l.end = context.WithCancelCause(context.WithoutCancel(ctx))
	l.extend(sent, ttl)

	c.renewer.add(l)
	return l
}

// extend counts from before the request was sent. The leader starts counting later, however slow the response is.
func (l *lease) extend(sent time.Time, ttl time.Duration) {
	defer l.answered.fire()
	l.mutex.Lock()
	defer l.mutex.Unlock()

	if deadline := sent.Add(ttl - l.margin()); deadline.After(l.deadline) {
		l.deadline = deadline
	}
	if !sent.Before(l.askedAt) {
		l.isPending, l.rejection = false, nil
	}
}

// reject records an error that an immediate retry would not fix.
func (l *lease) reject(err error) {
	if failedWith(err, ReasonLeaseNotFound) {
		l.lose("the lease has expired, or was revoked")
	}

	defer l.answered.fire()
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.isPending, l.rejection = false, err
}

// margin covers clock drift, and the time between reading the clock and acting.
func (l *lease) margin() time.Duration {
	return max(l.ttl/20, 50*time.Millisecond)
}

// interval returns the time from one renewal to the next. It needs the mutex.
func (l *lease) interval() time.Duration {
	if l.isPending || l.rejection != nil {
		return min(l.ttl/renewalsPerTTL, repeatIntervalMax)
	}
	return l.ttl / renewalsPerTTL
}

// renew makes a renewal due at once, and waits for the next response.
func (l *lease) renew(ctx context.Context) error {
	answered := l.answered.next()
	l.mutex.Lock()
	l.askedAt = time.Time{}
	l.mutex.Unlock()
	notify(l.client.renewer.wake)

	select {
	case <-answered:
	case <-l.ctx.Done():
	case <-ctx.Done():
		return interrupted(ctx, l.client.recentFailure())
	}

	l.mutex.Lock()
	defer l.mutex.Unlock()
	return cmp.Or(context.Cause(l.ctx), l.rejection)
}

// hold makes sure that the lease has time left, and from then on ends it at its deadline.
func (l *lease) hold(ctx context.Context) error {
	// After a wait or an outage, little may be left. If the renewal is slow too, any time is enough.
	for wanted := l.ttl / 2; l.check() <= wanted; wanted = 0 {
		if err := l.renew(ctx); err != nil {
			return err
		}
	}

	l.mutex.Lock()
	l.isHeld = true
	l.mutex.Unlock()

	if l.check() < clockCheckInterval {
		notify(l.client.renewer.wake)
	}
	return context.Cause(l.ctx)
}

// after runs f in the background if the lease still lasts after about this delay.
func (l *lease) after(delay time.Duration, f func()) {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	l.later, l.laterAt = f, time.Now().Add(delay)
}

// check returns the time until the deadline, and ends a held lease if there is none.
func (l *lease) check() time.Duration {
	if l.client.closed.Err() != nil {
		l.end(ErrClosed)
	}

	l.mutex.Lock()
	defer l.mutex.Unlock()
	return l.checkAt(time.Now())
}

// checkAt needs the mutex, so that no renewal can extend the deadline between its passing and the end of the context.
func (l *lease) checkAt(now time.Time) time.Duration {
	// The monotonic clock stops while the machine is suspended, and the wall clock can be set back.
	remaining := min(l.deadline.Sub(now), l.deadline.Round(0).Sub(now))
	if remaining > 0 || !l.isHeld || l.ctx.Err() != nil {
		return remaining
	}

	why := "the lease was not renewed in time"
	if l.rejection != nil {
		why += ": " + text(l.rejection)
	} else if failure := l.client.recentFailure(); failure != nil {
		why += ": " + failure.Message
	}
	l.lose(why)
	return remaining
}

func (l *lease) lose(why string) {
	l.end(fmt.Errorf("%w: %s", l.lost, why))
}

func errLost(why string) error {
	return fmt.Errorf("%w: %s", ErrLockLost, why)
}
