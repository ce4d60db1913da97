package quorate

import (
	"context"
	"errors"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// freshTime is how long a response counts as the present state of a lock. After a longer wait for it, the process may
// have been paused, and an operator may have broken the lock.
const freshTime = time.Second

// An acquisition is one call's way to a lock.
type acquisition struct {
	client      *Client
	name, value string
	ttl         time.Duration
	mode        lockMode
	waits       bool
	isCampaign  bool
}

func (c *Client) acquire(ctx context.Context, a acquisition, options []LockOption) (*hold, error) {
	o := lockOptions{ttl: defaultLockTTL}
	for _, option := range options {
		option(&o)
	}

	if a.name == "" {
		return nil, errInvalid("the name of a lock or an election is empty")
	}
	ttl, err := checkTTL("a lock", o.ttl)
	if err != nil {
		return nil, err
	}
	mode, err := o.mode()
	if err != nil {
		return nil, err
	}
	if a.isCampaign && !mode.isExclusive() {
		return nil, errInvalid("an election has only one leader, so it cannot be shared or have permits")
	}
	a.client, a.ttl, a.mode = c, ttl, mode

	// Close ends the wait, and lets the caller leave the queue.
	if !c.delayClose() {
		return nil, errClosed()
	}
	defer c.cleanUps.Done()
	ctx, cancel := c.untilClosing(ctx)
	defer cancel()

	for attempts := 0; ; attempts++ {
		h, err := a.attempt(ctx, attempts == 0)

		// An outage can cost a waiter its lease or its entry. It then joins the queue again, with a new lease.
		mayQueueAgain := errors.Is(err, ErrLockLost) || errors.Is(err, ErrUnknownOutcome) || failedWith(err, ReasonLeaseNotFound)
		if !mayQueueAgain || ctx.Err() != nil {
			return h, withOutcome(err, false)
		}
		if !sleep(ctx, pauseAfter(attempts)) {
			return nil, interrupted(ctx, nil)
		}
	}
}

// attempt gets the lock with a new lease. If it fails, it revokes that lease, which may hold the lock unnoticed.
func (a acquisition) attempt(ctx context.Context, isFirst bool) (*hold, error) {
	id := newLeaseID()
	sent := time.Now()

	joined, err := a.grantAndJoin(ctx, id, isFirst)
	if errors.Is(err, ErrUnknownOutcome) {
		a.client.goCleanUp(a.client.revocation(id, a.ttl)).await()
	}
	if err != nil {
		return nil, err
	}

	revision := joined.GetHeader().GetRevision()
	e := entry{lease: a.client.keepLease(ctx, id, a.ttl, sent, ErrLockLost), name: a.name, value: a.value, mode: a.mode}
	e.guard = Guard{Key: a.mode.entryKey(a.name, id), Token: int64(revision)}

	isFree := joined.GetResult().GetSucceeded()
	if !isFree && !a.waits {
		e.guard, revision, err = a.try(ctx, id)
	}
	if err == nil && (!isFree && a.waits || time.Since(sent) > freshTime) {
		revision, err = e.awaitTurn(ctx)
	}
	if err == nil {
		err = e.lease.hold(ctx)
	}

	if err != nil {
		a.abandon(e)
		return nil, err
	}
	return newHold(e, revision), nil
}

// grantAndJoin grants the lease, and writes its entry. The transaction succeeds if the queue was empty, so that the
// entry holds the lock. Otherwise it writes the entry only for a caller that waits.
func (a acquisition) grantAndJoin(ctx context.Context, id uint64, isFirst bool) (*pb.TxnResponse, error) {
	txn := &pb.Txn{
		Compares: []*pb.Compare{{Keys: queueKeys(a.name), Target: &pb.Compare_CreateRevision{CreateRevision: 0}}},
		ThenOps:  putOnLease(a.mode.entryKey(a.name, id), a.value, id),
	}
	if a.waits {
		txn.ElseOps = txn.ThenOps
	}
	return a.client.grantAndCommit(ctx, id, a.ttl, txn, isFirst)
}

// try asks a member for the lock, because the keys under its name need not be entries. A lease has only one entry in a
// queue, so repeating the request is harmless.
func (a acquisition) try(ctx context.Context, id uint64) (_ Guard, revision uint64, _ error) {
	request := &pb.LockAcquireRequest{Name: []byte(a.name), SessionId: id, Mode: a.mode.encode(), Value: []byte(a.value)}
	tried, err := a.client.call(ctx, plan{}, func(ctx context.Context, m *member) (*pb.LockTryAcquireResponse, error) {
		return pb.NewLockClient(m).TryAcquire(ctx, request)
	})

	held := tried.GetHeld()
	if err == nil && held == nil {
		return Guard{}, 0, ErrLocked
	}
	return Guard{Key: string(held.GetOwnerKey()), Token: int64(held.GetFencingToken())}, tried.GetHeader().GetRevision(), err
}

// abandon removes the entry of a failed attempt, so that it blocks no other caller.
func (a acquisition) abandon(e entry) {
	e.lease.end(nil)

	remove := e.removeThroughOutages
	if e.guard.Key == "" {
		remove = a.client.revocation(e.lease.id, a.ttl)
	}
	a.client.goCleanUp(remove).await()
}
