package quorate

import (
	"context"
	"iter"
	"slices"

	"quorate.invalid/quorate/internal/pb"
)

// A ListResponse is the result of [Client.List].
type ListResponse struct {
	KVs      []KeyValue // ordered by key
	Revision int64      // the revision of the store that was read
	Evidence Evidence
	More     bool // whether WithLimit has left keys out
}

// A CountResponse is the result of [Client.Count].
type CountResponse struct {
	Count    int64
	Revision int64 // the revision of the store that was read
	Evidence Evidence
}

// List reads the keys that begin with prefix, at a single revision. It returns all of them, however many there are,
// unless you choose fewer with [WithLimit], [WithRange] or [WithAfter].
func (c *Client) List(ctx context.Context, prefix string, options ...ReadOption) (*ListResponse, error) {
	r, err := c.prepareRead(ctx, options)
	if err != nil {
		return nil, err
	}

	var kvs []KeyValue
	p := c.newPager(prefix, r)
	err = p.run(ctx, func(page []*pb.KeyValue) bool {
		kvs = slices.Grow(kvs, len(page))
		for _, kv := range page {
			kvs = append(kvs, keyValueOf(kv))
		}
		return true
	})
	if err != nil {
		return nil, err
	}
	return &ListResponse{KVs: kvs, Revision: int64(p.read.revision), Evidence: evidenceOf(p.evidence), More: p.hasMore}, nil
}

// Stream reports the same keys as [Client.List], but holds only a few megabytes of them in memory. All keys are from one
// revision, whatever is written during the loop. To know that revision, take it from [Client.Count], and pass it with
// [WithRevision].
//
// If the listing is incomplete, its last element is an error. That is [ErrCompacted] if the loop was so slow that its
// revision is gone.
func (c *Client) Stream(ctx context.Context, prefix string, options ...ReadOption) iter.Seq2[KeyValue, error] {
	return func(yield func(KeyValue, error) bool) {
		r, err := c.prepareRead(ctx, options)
		if err != nil {
			yield(KeyValue{}, err)
			return
		}

		err = c.newPager(prefix, r).run(ctx, func(page []*pb.KeyValue) bool {
			for _, kv := range page {
				if ctx.Err() != nil {
					yield(KeyValue{}, interrupted(ctx, nil))
					return false
				}
				if !yield(keyValueOf(kv), nil) {
					return false
				}
			}
			return true
		})
		if err != nil {
			yield(KeyValue{}, err)
		}
	}
}

// Count returns the number of keys that [Client.List] would return, without downloading them. It takes no limit.
func (c *Client) Count(ctx context.Context, prefix string, options ...ReadOption) (*CountResponse, error) {
	r, err := c.prepareRead(ctx, options)
	if err != nil {
		return nil, err
	}
	if r.listing.hasLimit {
		return nil, errInvalid("a count cannot have a limit")
	}

	r.isCountOnly = true
	found, err := c.newPager(prefix, r).readPage(ctx)
	if err != nil {
		return nil, err
	}
	return &CountResponse{
		Count:    int64(found.GetCount()),
		Revision: r.revisionIn(found.GetHeader()),
		Evidence: evidenceOf(found.GetEvidence()),
	}, nil
}
