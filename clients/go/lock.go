package quorate

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"
)

const (
	defaultLockTTL = 10 * time.Second

	// keyCheckDelay is how long a lock is held before the client watches its key. Most locks are released sooner.
	keyCheckDelay = time.Second
)

// A LockOption configures a lock or a campaign.
type LockOption func(*lockOptions)

type lockOptions struct {
	ttl   time.Duration
	modes []lockMode
}

// WithLockTTL sets how long a lock outlives a holder that has died. A holder survives an outage of about three
// quarters of that time. The default is 10 s.
func WithLockTTL(ttl time.Duration) LockOption {
	return func(o *lockOptions) { o.ttl = ttl }
}

// A Lock is one hold of a distributed lock. It is renewed in the background until it is unlocked or lost.
type Lock struct {
	*hold
}

// Lock waits until it holds the lock name, which is exclusive unless you pass [WithShared] or [WithPermits].
//
// Callers get the lock in order of arrival, whichever client they use. Each call has its own lease, so goroutines that
// share a client exclude each other too, and a holder that asks again waits for itself.
//
// ctx limits only the wait, and leaving the queue can take a second more. The work belongs under [Lock.Context].
// Call [Lock.Unlock] afterwards, even if the lock was lost.
//
// A waiter keeps its position for as long as its lease lasts, whatever happens to its connections. If its process dies,
// the queue moves on when that lease expires.
//
// The lock's queue is stored under the prefix name + "/", so keep other keys out of it.
func (c *Client) Lock(ctx context.Context, name string, options ...LockOption) (*Lock, error) {
	return newLock(c.acquire(ctx, acquisition{name: name, value: thisProcess(), waits: true}, options))
}

// TryLock is like [Client.Lock], but fails with [ErrLocked] instead of waiting for another holder.
func (c *Client) TryLock(ctx context.Context, name string, options ...LockOption) (*Lock, error) {
	return newLock(c.acquire(ctx, acquisition{name: name, value: thisProcess()}, options))
}

func newLock(h *hold, err error) (*Lock, error) {
	if err != nil {
		return nil, err
	}
	return &Lock{h}, nil
}

// thisProcess is what `quorate locks` shows as the holder.
var thisProcess = sync.OnceValue(func() string {
	host, _ := os.Hostname()
	return fmt.Sprintf("%s:pid=%d", host, os.Getpid())
})

// Unlock cancels the lock's context, and hands the lock to the next waiter. It returns [ErrLockLost] if the lock had
// been lost before, in which case the work may have overlapped with that of another holder.
//
// Unlock waits until ctx ends, or for at most the lock's TTL. The release then continues in the background until the
// client is closed. ctx may be the lock's own context. Calling Unlock again is harmless.
func (l *Lock) Unlock(ctx context.Context) error {
	return l.release(ctx)
}

// A hold is what a lock and a leadership have in common.
type hold struct {
	entry
	removal removal
}

// newHold returns the hold of an entry that was intact at revision.
func newHold(e entry, revision uint64) *hold {
	e.lease.after(keyCheckDelay, func() { e.watchKey(revision) })
	return &hold{entry: e}
}

// Token returns the fencing token. Each holder of an exclusive lock has a higher one than the last, so another system
// can reject a former holder by remembering the highest token that it has seen.
func (h *hold) Token() int64 {
	return h.guard.Token
}

// Guard returns the guard for [WithGuard].
func (h *hold) Guard() Guard {
	return h.guard
}

func (h *hold) release(ctx context.Context) error {
	return h.removal.run(ctx, h.lease, h.removeThroughOutages)
}
