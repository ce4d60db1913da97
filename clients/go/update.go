package quorate

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"
)

const (
	// After repeated conflicts, a pause lasts up to 2 to this power times as long as an attempt. Longer pauses would starve
	// a writer that has lost, because the winner does not pause at all.
	conflictDoublingsMax = 3
	conflictPauseMax     = 250 * time.Millisecond
)

// An UpdateResponse is the result of [Client.Update].
type UpdateResponse struct {
	Value    string // the value that was written
	Revision int64  // the revision that the update created
}

// Update replaces the value of a key with one that change computes from it, as a single atomic step. If the key is missing,
// change gets the zero KeyValue and false. If change returns an error, Update returns that error, and writes nothing.
//
// The key keeps its TTL or its lease, unless you pass [WithTTL] or [WithLease]. Without these options, a missing key is
// created as a permanent one, so check found if the key can expire.
//
// change runs again whenever another process changes the key first, so it must have no side effects. The updates of one
// key by one client take turns, so change must not update that key itself. Under heavy contention between clients, an
// update can lose every race until ctx ends.
//
// The new value is written at most once. After [ErrUnknownOutcome], calling Update again may apply the change twice.
func (c *Client) Update(
	ctx context.Context, key string, change func(old KeyValue, found bool) (string, error), options ...WriteOption,
) (*UpdateResponse, error) {
	o := collectWriteOptions(options)

	leave, ok := c.updates.await(ctx, key)
	if !ok {
		return nil, interrupted(ctx, c.recentFailure())
	}
	defer leave()

	for conflicts := 0; ; conflicts++ {
		began := time.Now()
		done, conflict, err := c.tryUpdate(ctx, key, change, o)
		if conflict == nil {
			return done, err
		}

		// The pause is proportional to an attempt, so that it suits both a near and a distant cluster.
		longest := min(time.Since(began)<<min(conflicts, conflictDoublingsMax), conflictPauseMax)
		if !sleep(ctx, rand.N(longest+1)) {
			return nil, interrupted(ctx, conflict)
		}
	}
}

// tryUpdate makes one attempt. It returns a conflict only after a response which proves that nothing was written, so an
// unknown outcome stays unknown.
func (c *Client) tryUpdate(
	ctx context.Context, key string, change func(KeyValue, bool) (string, error), o writeOptions,
) (_ *UpdateResponse, conflict *Error, _ error) {
	// The read is linearizable, because no write confirms it if change declines.
	old, err := c.Get(ctx, key)
	if err != nil {
		return nil, nil, err
	}
	value, err := change(old.KeyValue, old.Found)
	if err != nil {
		return nil, nil, err
	}

	keepsLease := o.lifetime == lifetime{}
	if keepsLease {
		o.lifetime = lifetime{lease: old.Lease, hasLease: true}
	}

	// Unlike the value and the version, the revision also differs after the key was deleted and created again.
	done, err := c.txn(ctx, Txn{If: []Cmp{ModRevision(key).Equal(old.ModRevision)}, Then: []Op{OpPut(key, value)}}, o)
	switch {
	case keepsLease && failedWith(err, ReasonLeaseNotFound):
		return nil, &Error{Reason: ReasonDeadline, Message: fmt.Sprintf("the key %q is about to be deleted with its lease", key)}, nil
	case err != nil:
		return nil, nil, err
	case !done.Succeeded:
		return nil, &Error{Reason: ReasonDeadline, Message: fmt.Sprintf("other writers keep changing the key %q", key)}, nil
	}
	return &UpdateResponse{Value: value, Revision: done.Revision}, nil, nil
}
