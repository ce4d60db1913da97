package quorate

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

const (
	// progressInterval is how often a quiet watch learns its member's revision. That keeps the revision at which it
	// would resume ahead of compaction.
	progressInterval = 2 * time.Second

	// Every member accepts a request with a key of this length. One that is too large would end the stream of all watches.
	safeKeyBytesMax = 32 << 10
)

// A WatchResponse holds the changes that one revision has made to the watched keys.
type WatchResponse struct {
	Revision int64
	Events   []Event
}

// An Event is a change of a key.
type Event struct {
	KeyValue // after a deletion, only Key and ModRevision are set
	Deleted  bool
}

// Watch reports each change of a key once and in order, beginning at the revision start. To continue from a read, pass
// its Revision plus one. With 0, the watch begins at the revision that the cluster reports about one round trip after
// the loop has begun, so it can skip a change that is made meanwhile.
//
// If start lies beyond the cluster's next revision, it must come from another cluster, and the watch fails with
// [ReasonFutureRevision]. To be sure of the cluster at any revision, use [Config.ClusterID].
//
// If its member fails or is cut off, the watch resumes on another. Unless you leave the loop, its last element is
// an error: that of ctx, or [ErrCompacted] if the changes are no longer available, for example. All watches of a client
// share one stream, and a slow loop delays no others.
func (c *Client) Watch(ctx context.Context, key string, start int64) iter.Seq2[WatchResponse, error] {
	return c.watch(ctx, oneKey(key), key, start)
}

// WatchPrefix is like [Client.Watch], for all keys that begin with prefix.
func (c *Client) WatchPrefix(ctx context.Context, prefix string, start int64) iter.Seq2[WatchResponse, error] {
	return c.watch(ctx, withPrefix(prefix), cmp.Or(prefix, "\x00"), start)
}

// watch needs the first of the keys, which a user who may watch them may also read.
func (c *Client) watch(ctx context.Context, keys *pb.Keys, firstKey string, start int64) iter.Seq2[WatchResponse, error] {
	return func(yield func(WatchResponse, error) bool) {
		if err := c.checkWatch(ctx, firstKey, start); err != nil {
			yield(WatchResponse{}, err)
			return
		}

		s := c.watches.subscribe(keys, uint64(start), progressInterval, make(chan struct{}, 1))
		defer s.close()

		// The watch does not wait for this read, because it needs no quorum.
		if start == 0 || uint64(start) > c.revision.Load()+1 {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			c.spawn(func() { c.checkStart(ctx, s, firstKey, uint64(start)) })
		}

		for {
			change, err := s.receive(ctx)
			if err != nil {
				yield(WatchResponse{}, err)
				return
			}
			if !yield(watchResponseOf(change), nil) {
				return
			}
		}
	}
}

func (c *Client) checkWatch(ctx context.Context, key string, start int64) (err error) {
	if start < 0 {
		return errInvalid("a revision cannot be negative")
	}
	if len(key) > safeKeyBytesMax {
		_, err = c.get(ctx, key, read{isCountOnly: true})
	}
	return err
}

// checkStart compares the start of a watch with the cluster's revision. Only a linearizable read proves anything,
// because the watch's member may lag. Errors are left for the watch itself to report.
func (c *Client) checkStart(ctx context.Context, s *subscription, key string, start uint64) {
	found, err := c.get(ctx, key, read{isCountOnly: true})
	revision := found.GetHeader().GetRevision()

	switch {
	case err != nil:
	case start == 0:
		s.beginAfter(revision)
	case start > revision+1:
		message := fmt.Sprintf("the watch starts at revision %d, but the cluster is at %d: read the keys again", start, revision)
		s.fail(&Error{Reason: ReasonFutureRevision, Message: message})
	}
}

func watchResponseOf(change change) WatchResponse {
	events := make([]Event, len(change.events))
	for i, event := range change.events {
		events[i] = Event{KeyValue: keyValueOf(event.GetKv()), Deleted: event.GetDeleted()}
	}
	return WatchResponse{Revision: int64(change.revision), Events: events}
}
