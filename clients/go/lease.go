package quorate

import (
	"context"
	"fmt"
	"sync"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

const (
	// An outage can begin just before a renewal is due, so frequent renewals let a lease survive a longer one.
	renewalsPerTTL = 5

	// Timers stop while the machine is suspended, so a lease also reads the clock at this interval.
	clockCheckInterval = 250 * time.Millisecond
)

// A lease is renewed in the background until its context ends.
type lease struct {
	client *Client
	id     uint64
	ttl    time.Duration
	ctx    context.Context
	end    context.CancelCauseFunc

	mutex    sync.Mutex
	deadline time.Time // the cluster does not let the lease expire before this time
	isHeld   bool      // whether the lease ends at its deadline; a waiter's can outlast an outage
}

// keepLease starts to renew a lease whose grant was requested at the time sent. Its context has the values of ctx.
func (c *Client) keepLease(ctx context.Context, id uint64, ttl time.Duration, sent time.Time) *lease {
	l := &lease{client: c, id: id, ttl: ttl}
	l.ctx, l.end = context.WithCancelCause(context.WithoutCancel(ctx))
	l.extend(sent, ttl)

	c.spawn(l.keep)
	return l
}

func (l *lease) keep() {
	renewals := time.NewTicker(l.ttl / renewalsPerTTL)
	defer renewals.Stop()
	clockCheck := time.NewTimer(min(l.margin(), clockCheckInterval))
	defer clockCheck.Stop()

	for {
		select {
		case <-l.ctx.Done():
			return

		case <-l.client.closed.Done():
			l.end(ErrClosed)
			return

		case <-renewals.C:
			// A renewal that hangs must not delay the next. After one TTL, its response would be useless.
			l.client.spawn(func() {
				ctx, cancel := context.WithTimeout(l.ctx, l.ttl)
				defer cancel()
				_ = l.renew(ctx)
			})

		case <-clockCheck.C:
			if remaining := l.check(); remaining > 0 {
				clockCheck.Reset(min(remaining, clockCheckInterval))
			} else {
				clockCheck.Reset(min(l.margin(), clockCheckInterval))
			}
		}
	}
}

func (l *lease) renew(ctx context.Context) error {
	renewed, err := l.client.keepAlive(ctx, l.id)
	if err == nil {
		l.extend(renewed.sent, milliseconds(renewed.GetTtlMs()))
	}
	if failedWith(err, "lease_not_found") {
		l.end(errLost("its lease has expired, or was revoked"))
	}
	return err
}

// extend counts from before the request was sent. The leader starts counting later, however slow the response is.
func (l *lease) extend(sent time.Time, ttl time.Duration) {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	if deadline := sent.Add(ttl - l.margin()); deadline.After(l.deadline) {
		l.deadline = deadline
	}
}

// margin covers clock drift, and the time between reading the clock and acting.
func (l *lease) margin() time.Duration {
	return max(l.ttl/20, 50*time.Millisecond)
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
	defer l.mutex.Unlock()
	l.isHeld = true
	return context.Cause(l.ctx)
}

// check returns the time until the deadline, and ends a held lease if there is none.
func (l *lease) check() time.Duration {
	l.mutex.Lock()
	deadline, isHeld := l.deadline, l.isHeld
	l.mutex.Unlock()

	// The monotonic clock stops while the machine is suspended, and the wall clock can be set back.
	remaining := min(time.Until(deadline), time.Until(deadline.Round(0)))

	if l.client.closed.Err() != nil {
		l.end(ErrClosed)
	}
	if remaining <= 0 && isHeld && l.ctx.Err() == nil {
		why := "its lease was not renewed in time"
		if failure := l.client.recentFailure(); failure != nil {
			why += ": " + failure.Message
		}
		l.end(errLost(why))
	}
	return remaining
}

func errLost(why string) error {
	return fmt.Errorf("%w: %s", ErrLockLost, why)
}

// grant creates a lease, and returns its id. With the id 0, the cluster chooses one.
func (c *Client) grant(ctx context.Context, id uint64, ttl time.Duration) (uint64, error) {
	granted, err := c.write(ctx, 0, func(ctx context.Context, m *member, seq *pb.SessionSeq) (*pb.LeaseGrantResponse, error) {
		return pb.NewLeaseClient(m).Grant(ctx, grantRequest(id, ttl, seq))
	})
	return granted.GetId(), err
}

func grantRequest(id uint64, ttl time.Duration, seq *pb.SessionSeq) *pb.LeaseGrantRequest {
	return &pb.LeaseGrantRequest{Id: id, TtlMs: uint64(max(ttl.Milliseconds(), 0)), WriteOptions: &pb.WriteOptions{Session: seq}}
}

// revoke ends a lease, and returns the number of keys that this has deleted.
func (c *Client) revoke(ctx context.Context, id uint64) (uint64, error) {
	revoked, err := c.write(ctx, 0, func(ctx context.Context, m *member, seq *pb.SessionSeq) (*pb.LeaseRevokeResponse, error) {
		return pb.NewLeaseClient(m).Revoke(ctx, &pb.LeaseRevokeRequest{Id: id, WriteOptions: &pb.WriteOptions{Session: seq}})
	})
	if failedWith(err, "lease_not_found") {
		return 0, nil
	}
	return revoked.GetDeleted(), err
}

// revokeInBackground tries for up to limit to end a lease that is no longer needed.
func (c *Client) revokeInBackground(id uint64, limit time.Duration) *cleanUp {
	return c.startCleanUp(func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()

		_, err := c.revoke(ctx, id)
		return err
	})
}

type renewal struct {
	*pb.LeaseKeepAliveResponse
	sent time.Time
}

// keepAlive renews a lease once. Each attempt has its own stream, because a long one goes silent with its member.
func (c *Client) keepAlive(ctx context.Context, id uint64) (renewal, error) {
	return c.call(ctx, plan{lane: renewalLane}, func(ctx context.Context, m *member) (renewal, error) {
		sent := time.Now()
		responses, err := pb.NewLeaseClient(m).KeepAlive(ctx)
		if err != nil {
			return renewal{}, err
		}

		// If these fail, Recv returns the cause.
		_ = responses.Send(&pb.LeaseKeepAliveRequest{Id: id})
		_ = responses.CloseSend()

		r, err := responses.Recv()
		if r.GetError() != nil {
			return renewal{}, fromDetail(r.GetError(), r.GetErrorMessage())
		}
		return renewal{r, sent}, err
	})
}
