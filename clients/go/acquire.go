package quorate

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// A member repeats a waiter's position every second. After this much silence, it is paused or cut off.
const queueSilenceMax = 1500 * time.Millisecond

// An acquisition is one call's way to a lock. The queue itself is run by the members, behind Lock.Acquire.
type acquisition struct {
	client      *Client
	name, value string
	ttl         time.Duration
	waits       bool
}

func (c *Client) acquire(ctx context.Context, a acquisition, options []LockOption) (*hold, error) {
	o := lockOptions{ttl: defaultLockTTL}
	for _, option := range options {
		option(&o)
	}

	// The cluster stores whole milliseconds.
	a.client, a.ttl = c, o.ttl.Truncate(time.Millisecond)
	if a.name == "" {
		return nil, errInvalid("the name of a lock or an election is empty")
	}
	if a.ttl < lockTTLMin {
		return nil, errInvalid(fmt.Sprintf("the TTL of a lock is %v, but must be at least %v", o.ttl, lockTTLMin))
	}

	for attempts := 0; ; attempts++ {
		h, err := a.attempt(ctx, attempts == 0)

		// An outage can cost a waiter its lease or its entry. It then joins the queue again, with a new lease.
		mayQueueAgain := errors.Is(err, ErrLockLost) || errors.Is(err, ErrUnknownOutcome) || failedWith(err, "lease_not_found")
		if !mayQueueAgain || ctx.Err() != nil || c.closed.Err() != nil {
			return h, withOutcome(err, false)
		}
		if !sleep(ctx, pauseAfter(attempts)) {
			return nil, interrupted(ctx, nil)
		}
	}
}

// attempt gets the lock with a new lease. If it fails, it revokes that lease, which may hold the lock unnoticed.
func (a acquisition) attempt(ctx context.Context, isFirst bool) (*hold, error) {
	// The cluster generates larger ids.
	id := 1 + rand.Uint64N(1<<52-1)
	sent := time.Now()

	var held *pb.Held
	var err error
	if isFirst {
		held, err = a.grantAndTakeIfFree(ctx, id)
	} else {
		// The combined write can hide why a grant was rejected.
		_, err = a.client.grant(ctx, id, a.ttl)
	}
	if errors.Is(err, ErrUnknownOutcome) {
		a.abandon(id)
	}
	if err != nil {
		return nil, err
	}

	l := a.client.keepLease(ctx, id, a.ttl, sent)
	if held == nil {
		held, err = a.queue(ctx, l)
	}
	if err == nil {
		err = l.hold(ctx)
	}
	if err != nil {
		l.end(nil)
		a.abandon(id)
		return nil, err
	}
	return newHold(l, Guard{Key: string(held.GetOwnerKey()), Token: int64(held.GetFencingToken())}), nil
}

// grantAndTakeIfFree grants the lease, and takes the lock in the same round of replication if its queue is empty.
// Otherwise it returns nil. crates/types/src/lock_key.rs defines the keys of a queue.
func (a acquisition) grantAndTakeIfFree(ctx context.Context, id uint64) (*pb.Held, error) {
	key := fmt.Appendf(nil, "%s/%016xx", a.name, id)
	queue := between([]byte(a.name+"/-"), []byte(a.name+"/g"))
	txn := &pb.Txn{
		Compares: []*pb.Compare{{Keys: queue, Target: &pb.Compare_CreateRevision{CreateRevision: 0}}},
		ThenOps:  []*pb.Op{{Op: &pb.Op_Put{Put: &pb.PutRequest{Key: key, Value: []byte(a.value), Lease: id}}}},
	}

	done, err := a.client.write(ctx, len(a.value), func(ctx context.Context, m *member, seq *pb.SessionSeq) (*pb.TxnResponse, error) {
		// With a number of its own, a late copy of the grant cannot revive the lease.
		grantSeq := &pb.SessionSeq{SessionId: seq.SessionId, Seq: seq.Seq + 1, AckBelow: seq.AckBelow}
		return pb.NewLeasedKvClient(m).Txn(ctx, &pb.LeasedTxnRequest{
			Grant: grantRequest(id, a.ttl, grantSeq),
			Txn:   &pb.TxnRequest{Txn: txn, WriteOptions: &pb.WriteOptions{Session: seq}},
		})
	})
	if !done.GetResult().GetSucceeded() {
		return nil, err
	}
	return &pb.Held{OwnerKey: key, FencingToken: done.GetHeader().GetRevision()}, nil
}

// queue asks a member for the lock. A lease has only one entry in a queue, so repeating the request is harmless.
func (a acquisition) queue(ctx context.Context, l *lease) (held *pb.Held, err error) {
	request := &pb.LockAcquireRequest{Name: []byte(a.name), SessionId: l.id, Value: []byte(a.value)}

	if !a.waits {
		tried, err := a.client.call(ctx, plan{}, func(ctx context.Context, m *member) (*pb.LockTryAcquireResponse, error) {
			return pb.NewLockClient(m).TryAcquire(ctx, request)
		})
		if err == nil && tried.GetHeld() == nil {
			return nil, ErrLocked
		}
		return tried.GetHeld(), err
	}

	open := func(ctx context.Context, m *member) (func() (*pb.LockAcquireResponse, error), error) {
		progress, err := pb.NewLockClient(m).Acquire(ctx, request)
		if err != nil {
			return nil, err
		}
		return progress.Recv, nil
	}
	err = a.client.follow(ctx, feed[*pb.LockAcquireResponse]{
		silenceMax: queueSilenceMax,
		request:    func() opener[*pb.LockAcquireResponse] { return open },
		handle: func(progress *pb.LockAcquireResponse) bool {
			held = progress.GetGranted()
			return held != nil
		},
	})
	return held, err
}

// abandon revokes the lease of a failed attempt, so that its entry blocks no other caller.
func (a acquisition) abandon(id uint64) {
	select {
	case <-a.client.revokeInBackground(id, a.ttl).done:
	case <-time.After(cleanUpWait):
	}
}
