package quorate

import (
	"context"
	"io"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// A feed describes a streaming call that can continue on another member.
type feed[T response] struct {
	plan plan

	// silenceMax is how long the stream may be silent before its member counts as paused or cut off.
	silenceMax time.Duration

	// request returns the function that opens the stream at the caller's current position.
	request func() opener[T]

	// handle consumes a message. It returns true to end the call.
	handle func(T) bool

	// isFinite says that the member ends the stream once it is complete. Any other stream is then resumed.
	isFinite bool
}

// An opener starts a stream, and returns the function that receives its next message.
type opener[T any] func(context.Context, *member) (receive func() (T, error), err error)

// follow passes messages to f.handle until that ends the call, or the stream is complete.
func (c *Client) follow[T response](ctx context.Context, f feed[T]) error {
	var current *stream[T]
	defer func() { current.hangUp() }()

	for failures := 0; ; failures++ {
		open := f.request()
		next, err := c.call(ctx, f.plan, func(ctx context.Context, m *member) (*stream[T], error) {
			return openStream(ctx, c, m, open)
		})
		if err != nil {
			return err
		}

		// A waiter keeps its position in a lock's queue while any of its streams is open, so the old stream ends
		// only after the new one has responded.
		current.hangUp()
		current = next

		// The patience grows, in case a large message is on a slow link.
		silenceMax := f.silenceMax << min(failures, 3)
		opened := time.Now()
		err = current.consume(ctx, c, silenceMax, f.handle)
		if err == nil || err == io.EOF && f.isFinite {
			return nil
		}

		failure := fromStatus(err, current.member.endpoint, false)
		if failure.remedy == giveUp {
			return withOutcome(failure, false)
		}
		if failure.remedy != logIn {
			c.noteFailure(current.member, failure)
		}

		if time.Since(opened) > 2*silenceMax {
			failures = 0
		}
		if !sleep(ctx, failure.retryAfter+pauseAfter(failures)) {
			return interrupted(ctx, failure)
		}
	}
}

// A stream is a streaming call whose first message has arrived.
type stream[T response] struct {
	member   *member
	first    T
	messages chan message[T]
	cancel   context.CancelFunc
}

type message[T any] struct {
	value T
	err   error
}

// openStream waits for the first message. From then on, the stream outlives the attempt's context.
func openStream[T response](attempt context.Context, c *Client, m *member, open opener[T]) (*stream[T], error) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(attempt))
	detach := context.AfterFunc(attempt, cancel)
	s := &stream[T]{member: m, messages: make(chan message[T]), cancel: cancel}

	receive, err := open(ctx, m)
	if err == nil {
		s.first, err = receive()
	}
	if !detach() && err == nil {
		err = attempt.Err()
	}
	if err != nil {
		cancel()
		return nil, err
	}

	c.spawn(func() {
		for {
			value, err := receive()
			select {
			case s.messages <- message[T]{value, err}:
			case <-ctx.Done():
				return
			case <-c.closed.Done():
				return
			}
			if err != nil {
				return
			}
		}
	})
	return s, nil
}

// consume passes messages to handle until that returns true, or the stream fails or ends.
func (s *stream[T]) consume(ctx context.Context, c *Client, silenceMax time.Duration, handle func(T) bool) error {
	for value := s.first; ; {
		c.learn(value.GetHeader())
		if handle(value) {
			return nil
		}

		select {
		case <-ctx.Done():
			return interrupted(ctx, nil)
		case <-c.closed.Done():
			return errClosed()
		case <-time.After(silenceMax):
			return s.member.errSilent()

		case next := <-s.messages:
			if next.err != nil {
				return next.err
			}
			value = next.value
		}
	}
}

func (s *stream[T]) GetHeader() *pb.Header {
	return s.first.GetHeader()
}

func (s *stream[T]) hangUp() {
	if s != nil {
		s.cancel()
	}
}
