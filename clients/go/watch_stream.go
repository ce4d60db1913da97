package quorate

import (
	"context"
	"sync"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

const (
	// scoutID is the watch with which a new stream finds out whether its member serves.
	scoutID = 1

	// pingInterval is how often the stream asks for a sign of life. An unused stream ends within this time.
	pingInterval = time.Second
)

// A watchStream is one incarnation of a hub's stream.
type watchStream struct {
	*stream[*pb.WatchResponse]
	requests pb.Watch_WatchClient
}

// run keeps a stream open while there are subscriptions. It returns when the client is closed.
func (h *watchHub) run() {
	c := h.client
	needsContact := false

	for failures := 0; c.closed.Err() == nil; {
		s := h.open(needsContact)
		if s == nil {
			continue
		}

		opened := uptime()
		failure := h.serve(s)
		if failure == nil || !isRecent(opened, streamSilenceMax) {
			failures = 0
		}

		needsContact = failure != nil && failure.isUnableToServe()
		switch {
		case failure == nil || c.closed.Err() != nil:
		case failure.remedy == giveUp && failures > 0:
			h.endAll(withOutcome(failure, false))
		default:
			sleep(c.closed, failure.retryAfter+pauseAfter(failures))
			failures++
		}
	}
}

// open returns a stream, or nil if none is needed any more. With needsContact, it accepts only a member that is in
// touch with the cluster, so that an outage does not make the client create its watches again and again.
func (h *watchHub) open(needsContact bool) *watchStream {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	keys := h.beginOpening(cancel)
	if keys == nil {
		h.await(ctx, h.wake)
		return nil
	}
	defer h.endOpening()

	p := plan{lane: localLane}
	if needsContact {
		p.lane = leaderLane
	}
	s, err := h.client.call(ctx, p, func(ctx context.Context, m *member) (*watchStream, error) {
		return openWatchStream(ctx, m, keys, needsContact)
	})

	if err != nil && ctx.Err() == nil {
		h.endAll(err)
	}
	return s
}

// beginOpening returns the keys of any subscription, or nil if there is none.
func (h *watchHub) beginOpening(stop context.CancelFunc) *pb.Keys {
	h.mutex.Lock()
	defer h.mutex.Unlock()

	for s := range h.all {
		h.stopOpening = stop
		return s.keys
	}
	return nil
}

func (h *watchHub) endOpening() {
	h.mutex.Lock()
	defer h.mutex.Unlock()

	h.stopOpening = nil
}

func openWatchStream(ctx context.Context, m *member, keys *pb.Keys, needsContact bool) (*watchStream, error) {
	var requests pb.Watch_WatchClient
	s, err := openStream(ctx, m, func(ctx context.Context, m *member) (_ func() (*pb.WatchResponse, error), err error) {
		if requests, err = pb.NewWatchClient(m).Watch(ctx); err != nil {
			return nil, err
		}

		// If these fail, Recv returns the cause.
		_ = requests.Send(createRequest(&pb.WatchCreate{WatchId: scoutID, Keys: keys, NoPut: true, Fragment: true}))
		if needsContact {
			_ = requests.Send(progressRequest(scoutID))
		}
		return func() (*pb.WatchResponse, error) { return receiveWatch(requests, m, needsContact) }, nil
	})
	if err != nil {
		return nil, err
	}
	return &watchStream{s, requests}, nil
}

// receiveWatch returns the next response, or an error if that shows the member to be of no use. With needsContact, it
// skips the scout's responses up to its progress report.
func receiveWatch(responses pb.Watch_WatchClient, m *member, needsContact bool) (*pb.WatchResponse, error) {
	for {
		r, err := responses.Recv()
		isScout := r.GetWatchId() == scoutID

		switch {
		case r.GetOutOfTouch():
			return nil, &Error{Reason: ReasonNotReady, Message: m.endpoint + " has lost touch with the cluster", remedy: retry}

		case isScout && r.GetCancel() != nil:
			// An error that is about the scout's keys concerns only the subscription that they came from.
			if failure := fromDetail(r.GetCancel(), r.GetCancelMessage()); failure.remedy == retry || failure.remedy == logIn {
				return nil, failure
			}

		case isScout && needsContact && !r.GetProgress() && !r.GetCanceled():
			continue
		}
		return r, err
	}
}

// serve carries the subscriptions on s until it fails. It returns nil if s is no longer needed.
func (h *watchHub) serve(s *watchStream) *Error {
	// If this was one of the client's first calls, another one may have bound it to a different cluster meanwhile.
	if s.first.GetHeader().GetClusterId() != h.client.ClusterID() {
		s.hangUp()
		return &Error{Reason: ReasonConnection, Message: s.member.endpoint + " belongs to another cluster", remedy: retry}
	}
	h.reset()

	// A member stops reading while its responses are unread, so the requests need a goroutine of their own.
	var sending sync.WaitGroup
	var isUnused bool
	sending.Go(func() { isUnused = h.send(s) })

	var err error
	for err == nil {
		var r *pb.WatchResponse
		if r, err = s.next(); err == nil {
			err = h.dispatch(r)
		}
	}
	s.hangUp()
	sending.Wait()

	if isUnused {
		return nil
	}
	return s.noteEnd(h.client, err)
}

// send sends the hub's requests until s ends. It hangs up and returns true if no subscription is left.
func (h *watchHub) send(s *watchStream) (isUnused bool) {
	ticks := time.NewTicker(pingInterval)
	defer ticks.Stop()

	for {
		// If a request fails, Recv returns the cause.
		for _, request := range h.takeRequests() {
			_ = s.requests.Send(request)
		}

		select {
		case <-h.wake:
		case <-s.ctx.Done():
			return false

		case <-ticks.C:
			id, isNeeded := h.tick()
			if !isNeeded {
				s.hangUp()
				return true
			}
			_ = s.requests.Send(progressRequest(id))
		}
	}
}

func createRequest(create *pb.WatchCreate) *pb.WatchRequest {
	return &pb.WatchRequest{Request: &pb.WatchRequest_Create{Create: create}}
}

func cancelRequest(id uint64) *pb.WatchRequest {
	return &pb.WatchRequest{Request: &pb.WatchRequest_Cancel{Cancel: &pb.WatchCancel{WatchId: id}}}
}

func progressRequest(id uint64) *pb.WatchRequest {
	return &pb.WatchRequest{Request: &pb.WatchRequest_Progress{Progress: &pb.WatchProgress{WatchId: id}}}
}
