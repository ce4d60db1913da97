package quorate

import (
	"context"
	"iter"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

const (
	// progressInterval is how often a quiet watch hears from its member. That shows that the member is alive, and
	// keeps the watch's position ahead of compaction.
	progressInterval = 2 * time.Second

	watchSilenceMax = 3 * time.Second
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
// its Revision plus one. With 0, the watch begins when the loop does.
//
// If its member fails or is cut off, the watch resumes on another. Unless you leave the loop, its last element is
// an error: that of ctx, or [ErrCompacted] if the changes are no longer available, for example.
func (c *Client) Watch(ctx context.Context, key string, start int64) iter.Seq2[WatchResponse, error] {
	return c.watch(ctx, oneKey(key), start)
}

// WatchPrefix is like [Client.Watch], for all keys that begin with prefix.
func (c *Client) WatchPrefix(ctx context.Context, prefix string, start int64) iter.Seq2[WatchResponse, error] {
	return c.watch(ctx, withPrefix(prefix), start)
}

func (c *Client) watch(ctx context.Context, keys *pb.Keys, start int64) iter.Seq2[WatchResponse, error] {
	return func(yield func(WatchResponse, error) bool) {
		if start < 0 {
			yield(WatchResponse{}, errInvalid("a revision cannot be negative"))
			return
		}

		w := &watcher{keys: keys, yield: yield, next: uint64(start), seen: c.revision.Load()}
		f := feed[*pb.WatchResponse]{plan: plan{lane: localLane}, silenceMax: watchSilenceMax, request: w.request, handle: w.handle}
		if err := c.follow(ctx, f); err != nil {
			yield(WatchResponse{}, err)
		}
	}
}

// A watcher keeps the position of a watch across members.
type watcher struct {
	keys  *pb.Keys
	yield func(WatchResponse, error) bool

	next    uint64  // the first revision that was not reported; 0 until a member has named its own
	seen    uint64  // the client's newest revision when the watch began, which a lagging member may lack
	partial []Event // the fragments of a large revision
}

func (w *watcher) request() opener[*pb.WatchResponse] {
	// The next member sends an incomplete revision again.
	w.partial = nil

	create := &pb.WatchCreate{
		Keys:               w.keys,
		StartRevision:      w.next,
		ProgressIntervalMs: uint64(progressInterval.Milliseconds()),
		Fragment:           true,
	}
	return func(ctx context.Context, m *member) (func() (*pb.WatchResponse, error), error) {
		responses, err := pb.NewWatchClient(m).Watch(ctx)
		if err != nil {
			return nil, err
		}

		// If this fails, Recv returns the cause.
		_ = responses.Send(&pb.WatchRequest{Request: &pb.WatchRequest_Create{Create: create}})

		return func() (*pb.WatchResponse, error) {
			r, err := responses.Recv()
			switch {
			case r.GetCanceled():
				return nil, fromDetail(r.GetCancel(), r.GetCancelMessage())
			case r.GetOutOfTouch():
				return nil, &Error{Reason: "not_ready", Message: m.endpoint + " has lost touch with the cluster", remedy: retry}
			}
			return r, err
		}, nil
	}
}

func (w *watcher) handle(r *pb.WatchResponse) (isDone bool) {
	revision := r.GetHeader().GetRevision()
	switch {
	case r.GetCreated():
		if w.next == 0 {
			w.next = max(revision, w.seen) + 1
		}
		return false
	case r.GetProgress():
		w.next = max(w.next, revision+1)
		return false
	case revision < w.next:
		return false
	}

	for _, event := range r.GetEvents() {
		w.partial = append(w.partial, Event{KeyValue: keyValueOf(event.GetKv()), Deleted: event.GetDeleted()})
	}
	if r.GetFragment() {
		return false
	}

	events := w.partial
	w.partial = nil
	w.next = revision + 1
	return !w.yield(WatchResponse{Revision: int64(revision), Events: events}, nil)
}
