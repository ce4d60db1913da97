package quorate

import (
	"context"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

const (
	// A subscription with this many unread bytes leaves the stream, and catches up from the history once it has been
	// read. A revision of any size is kept whole.
	unreadBytesMax = 4 << 20

	// While all subscriptions together have allUnreadBytesMax, each one may have only unreadBytesMin.
	allUnreadBytesMax = 64 << 20
	unreadBytesMin    = 64 << 10

	// eventBytes is about the memory of an event without its key and value.
	eventBytes = 200
)

// A subscription is one watch. It keeps its position while it moves from stream to stream.
type subscription struct {
	hub           *watchHub
	keys          *pb.Keys
	progress      time.Duration
	ready         chan struct{} // notified when poll has a result
	wantsPrev     bool          // whether events carry the previous values
	wantsProgress bool          // whether a progress report notifies ready too

	// The hub's mutex guards the rest.
	id          uint64 // its id on the current stream, or 0
	next        uint64 // the first revision that has not arrived
	partial     change // the fragments of a large revision
	unread      []change
	unreadBytes int
	isPaused    bool  // whether it has left the stream because of its unread changes
	refusedAt   int64 // since when members have had no room for it
	err         error // follows the unread changes
}

// A change holds the events of one revision.
type change struct {
	revision uint64
	events   []*pb.Event
	bytes    int
}

// receive waits for the next change.
func (s *subscription) receive(ctx context.Context) (change, error) {
	for {
		if err := s.hub.checkOpen(ctx); err != nil {
			return change{}, err
		}
		if next, ok, err := s.poll(); ok {
			return next, err
		}
		s.hub.await(ctx, s.ready)
	}
}

// receiveOrWake is like receive, but also returns after any other notification of ready, such as a progress report. The
// change then has no events, and its revision is the subscription's position.
func (s *subscription) receiveOrWake(ctx context.Context) (change, error) {
	if err := s.hub.checkOpen(ctx); err != nil {
		return change{}, err
	}
	if next, ok, err := s.poll(); ok {
		return next, err
	}

	s.hub.await(ctx, s.ready)
	if next, ok, err := s.poll(); ok {
		return next, err
	}
	return change{revision: s.position()}, nil
}

// position returns the revision up to which the consumer has received all changes.
func (s *subscription) position() uint64 {
	s.hub.mutex.Lock()
	defer s.hub.mutex.Unlock()

	if len(s.unread) > 0 {
		return s.unread[0].revision - 1
	}
	return s.next - 1
}

// prompt asks the member for a progress report.
func (s *subscription) prompt() {
	s.hub.mutex.Lock()
	defer s.hub.mutex.Unlock()

	if s.id != 0 {
		s.hub.prompted[s] = struct{}{}
		notify(s.hub.wake)
	}
}

// poll returns the next change or the subscription's error, and whether there is either.
func (s *subscription) poll() (_ change, ok bool, _ error) {
	h := s.hub
	h.mutex.Lock()
	defer h.mutex.Unlock()

	if len(s.unread) == 0 {
		return change{}, s.err != nil, s.err
	}

	next := s.unread[0]
	s.unread[0], s.unread = change{}, s.unread[1:]
	s.addUnread(-next.bytes)

	if s.isPaused && len(s.unread) == 0 {
		s.isPaused = false
		h.attach(s)
	}
	return next, true, nil
}

func (s *subscription) close() {
	s.hub.mutex.Lock()
	defer s.hub.mutex.Unlock()

	s.hub.end(s, context.Canceled)
	s.addUnread(-s.unreadBytes)
	s.unread = nil
}

// The methods below need the hub's mutex.

func (s *subscription) request() *pb.WatchRequest {
	return createRequest(&pb.WatchCreate{
		WatchId:            s.id,
		Keys:               s.keys,
		StartRevision:      s.next,
		PrevKv:             s.wantsPrev,
		ProgressIntervalMs: uint64(s.progress.Milliseconds()),
		Fragment:           true,
	})
}

// handle applies a response other than a cancellation.
func (s *subscription) handle(r *pb.WatchResponse) {
	revision := r.GetHeader().GetRevision()
	switch {
	case r.GetCreated():
		s.refusedAt = 0
		return
	case r.GetProgress():
		s.next = max(s.next, revision+1)
		if s.wantsProgress {
			notify(s.ready)
		}
		return
	case revision < s.next:
		return
	}

	s.partial.revision = revision
	s.partial.events = append(s.partial.events, r.GetEvents()...)
	for _, event := range r.GetEvents() {
		s.partial.bytes += eventBytes + len(event.GetKv().GetKey()) + len(event.GetKv().GetValue())
		s.partial.bytes += len(event.GetPrevKv().GetKey()) + len(event.GetPrevKv().GetValue())
	}
	if r.GetFragment() {
		return
	}

	s.hub.client.learn(r.GetHeader())
	s.unread = append(s.unread, s.partial)
	s.addUnread(s.partial.bytes)
	s.partial, s.next = change{}, revision+1
	notify(s.ready)

	if s.unreadBytes >= s.hub.unreadBytesMax || s.unreadBytes >= unreadBytesMin && s.hub.unreadBytes >= allUnreadBytesMax {
		s.isPaused = true
		s.hub.detach(s)
	}
}

func (s *subscription) addUnread(bytes int) {
	s.unreadBytes += bytes
	s.hub.unreadBytes += bytes
}
