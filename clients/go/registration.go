package quorate

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// replacementTime is how long a program has to end a registration that it has replaced, before that causes a warning.
const replacementTime = time.Second

// A Registration keeps a key in the store while this process runs.
type Registration struct {
	client     *Client
	key, value string
	ttl        time.Duration

	kept    context.Context // ends with the registration
	stop    context.CancelFunc
	keeper  *cleanUp              // keeps the key until it is stopped, and then deletes it
	current atomic.Pointer[lease] // the key's lease, while the key is known to be on it

	// Register and then the keeper use these fields, one after the other.
	lease    *lease
	revision uint64 // at which the key was last seen
}

// Register puts a key that exists for as long as this process runs, such as the address of a worker. If the process dies,
// the key disappears after ttl. Ten seconds outlast most failovers. ctx limits only the first put.
//
// The client puts the key again whenever it is missing, for example after a long outage or a pause. The first put replaces
// any existing key, so a process that restarts can reuse its name. If the key is overwritten later, it is left alone until
// it is gone. The client logs a warning when it has lost the key, and while it cannot put it.
//
// To change the value, call Register again, and then end the old registration. [Client.Put] would make the key permanent,
// and a value from [Client.Update] would last only until the key is put again.
//
// [Registration.End] and [Client.Close] delete the key at once.
func (c *Client) Register(ctx context.Context, key, value string, ttl time.Duration) (*Registration, error) {
	ttl, err := checkTTL("a registration", ttl)
	if err != nil {
		return nil, err
	}

	if !c.delayClose() {
		return nil, errClosed()
	}
	defer c.cleanUps.Done()
	ctx, cancel := c.untilClosing(ctx)
	defer cancel()

	r := &Registration{client: c, key: key, value: value, ttl: ttl}
	if err := r.putFirst(ctx); err != nil {
		return nil, err
	}

	r.kept, r.stop = context.WithCancel(c.closing)
	r.keeper = c.goCleanUp(func(ctx context.Context) error {
		r.keep(r.kept)
		return r.revoke(ctx)
	})
	return r, nil
}

// IsRegistered reports whether the key exists with this registration's lease, as far as the process can tell. It is false
// during an outage that outlasts the TTL. It takes up to about two seconds to notice that another client has deleted or
// overwritten the key, or up to the TTL while no member has room for a watch.
func (r *Registration) IsRegistered() bool {
	l := r.current.Load()
	return l != nil && l.check() > 0 && l.ctx.Err() == nil
}

// End deletes the key, unless another client has overwritten it. It waits until ctx ends, or for at most the TTL. If it
// fails, the key expires by itself. Calling End again is harmless.
func (r *Registration) End(ctx context.Context) error {
	r.stop()
	return r.keeper.result(ctx)
}

// putFirst grants the lease and puts the key, usually in one round of replication.
func (r *Registration) putFirst(ctx context.Context) error {
	c := r.client
	for attempts := 0; ; attempts++ {
		id, sent := newLeaseID(), time.Now()
		done, err := c.grantAndCommit(ctx, id, r.ttl, &pb.Txn{ThenOps: putOnLease(r.key, r.value, id)}, attempts == 0)
		if err == nil {
			r.lease = c.keepLease(context.Background(), id, r.ttl, sent, ErrLeaseLost)
			r.note(&pb.KeyValue{Lease: id}, done.GetHeader().GetRevision())
			return nil
		}

		// The grant may have succeeded without the put, or both may have.
		c.goCleanUp(c.revocation(id, r.ttl))
		if !failedWith(err, ReasonLeaseNotFound) {
			return err
		}
		if !sleep(ctx, pauseAfter(attempts)) {
			return interrupted(ctx, nil)
		}
	}
}

// keep puts the key again whenever it is missing, until ctx ends.
func (r *Registration) keep(ctx context.Context) {
	// A registration that ends soon needs no watch.
	for sleep(ctx, keyCheckDelay) {
		r.awaitLoss(ctx)

		// Retry after every error, because even a refusal can end, for example when an operator restores a permission.
		_ = r.client.persist(ctx, "register a key", slog.String("key", r.key), func(error) bool { return true }, r.restore)
	}
}

// awaitLoss returns when the key may be missing, or ctx has ended.
func (r *Registration) awaitLoss(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if l := r.current.Load(); l != nil {
		defer context.AfterFunc(l.ctx, cancel)()
	}

	f := &keyFollower{client: r.client, key: r.key, ttl: r.ttl, revision: r.revision}
	f.note = func(kv *pb.KeyValue, revision uint64) bool {
		r.note(kv, revision)
		return kv == nil
	}
	f.run(ctx)
}

// restore puts the key if it is missing. The key has usually expired with its lease, which the client may learn only from
// the first attempt, so that failure deserves neither a warning nor a pause.
func (r *Registration) restore(ctx context.Context) error {
	if err := r.putIfMissing(ctx); !errors.Is(err, ErrLeaseLost) {
		return err
	}
	return r.putIfMissing(ctx)
}

// putIfMissing is safe to repeat after an unknown outcome, because it finds the key of an earlier attempt.
func (r *Registration) putIfMissing(ctx context.Context) error {
	c := r.client
	if r.lease.ctx.Err() != nil {
		l, err := c.grantAndKeep(ctx, r.ttl)
		if err != nil {
			return err
		}
		r.lease = l
	}

	done, err := c.commit(ctx, &pb.Txn{
		Compares: []*pb.Compare{CreateRevision(r.key).Equal(0).compare},
		ThenOps:  putOnLease(r.key, r.value, r.lease.id),
		ElseOps:  []*pb.Op{{Op: &pb.Op_Range{Range: &pb.RangeQuery{Keys: oneKey(r.key), KeysOnly: true}}}},
	}, writeOptions{})
	if errors.Is(err, ErrLeaseLost) {
		// The next attempt grants a new lease.
		r.lease.end(err)
	}
	if err != nil {
		return err
	}

	found := &pb.KeyValue{Lease: r.lease.id}
	if result := done.GetResult(); !result.GetSucceeded() {
		found = firstOf(firstOf(result.GetResults()).GetRange().GetKvs())
	}
	r.note(found, done.GetHeader().GetRevision())
	return nil
}

// note records the state of the key at a revision.
func (r *Registration) note(kv *pb.KeyValue, revision uint64) {
	r.revision = revision

	var current *lease
	if kv.GetLease() == r.lease.id {
		current = r.lease
	}
	if previous := r.current.Swap(current); previous != nil && previous != current {
		r.client.spawn(r.warnOfLoss)
	}
}

func (r *Registration) warnOfLoss() {
	if sleep(r.kept, replacementTime) {
		r.client.config.Logger.Warn("quorate: a registered key is gone or overwritten: putting it again once it is missing", "key", r.key)
	}
}

// revoke deletes the key only if it is still on the registration's lease.
func (r *Registration) revoke(ctx context.Context) error {
	r.lease.end(nil)
	return r.client.revocation(r.lease.id, r.ttl)(ctx)
}

// firstOf returns nil for an empty list, which the getters of a message accept.
func firstOf[T any](list []*T) *T {
	if len(list) == 0 {
		return nil
	}
	return list[0]
}
