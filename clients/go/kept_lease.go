package quorate

import (
	"context"
	"time"
)

// A KeptLease is a lease that is renewed in the background until it is revoked or lost. The cluster deletes its keys when
// it ends, for example because this process has died.
type KeptLease struct {
	lease   *lease
	removal removal
}

// Lease grants a lease, and keeps it alive. Attach keys to it with [WithLease] or [Op.WithLease], and call
// [KeptLease.Revoke] afterwards. ctx limits only the grant.
//
// ttl is how long the keys outlive a process that has died. The lease survives an outage of about three quarters of that
// time. After a longer one it is lost for good, and you must put the keys again with a new lease. [Client.Register] does
// that for a single key.
func (c *Client) Lease(ctx context.Context, ttl time.Duration) (*KeptLease, error) {
	ttl, err := checkTTL("a lease", ttl)
	if err != nil {
		return nil, err
	}

	for {
		// If the outcome is unknown, a lease without keys may be left to expire.
		l, err := c.grantAndKeep(ctx, ttl)
		if err != nil {
			return nil, withOutcome(err, false)
		}

		err = l.hold(ctx)
		if err == nil {
			return &KeptLease{lease: l}, nil
		}

		// The response to the grant may have taken longer than the TTL.
		l.end(nil)
		if !isLoss(err) || ctx.Err() != nil {
			return nil, err
		}
	}
}

// ID returns the lease's id, for [WithLease].
func (k *KeptLease) ID() uint64 {
	return k.lease.id
}

// Context returns a context that is cancelled before the lease can expire, and by [KeptLease.Revoke]. If another client
// revokes the lease, it ends with the next renewal, within a fifth of the TTL. After a loss, [context.Cause] matches
// [ErrLeaseLost]. It reads the clock as [Lock.Context] does.
func (k *KeptLease) Context() context.Context {
	return k.lease.checked()
}

// Join returns a context that ends when ctx or the lease's own context does, like [Lock.Join].
func (k *KeptLease) Join(ctx context.Context) (_ context.Context, stop context.CancelFunc) {
	return k.lease.join(ctx)
}

// Revoke cancels the lease's context, and deletes the lease with its keys. It returns [ErrLeaseLost] if the context had
// ended with a loss before. It waits as [Lock.Unlock] does, and calling it again is harmless.
func (k *KeptLease) Revoke(ctx context.Context) error {
	l := k.lease
	return k.removal.run(ctx, l, l.client.revocation(l.id, l.ttl))
}
