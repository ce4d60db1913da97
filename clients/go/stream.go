package quorate

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc/metadata"

	"quorate.invalid/quorate/internal/pb"
)

// An opener starts a stream, and returns the function that receives its next message.
type opener[T any] func(context.Context, *member) (receive func() (T, error), err error)

// A stream is a streaming call whose first message has arrived. Its member's monitor ends it if it goes silent.
type stream[T response] struct {
	streamWait

	member  *member
	token   string
	first   T
	receive func() (T, error)
}

// A streamWait is what a monitor knows of a stream.
type streamWait struct {
	since  atomic.Int64 // the uptime at which the wait for the next message began, or 0
	ctx    context.Context
	cancel context.CancelCauseFunc
}

// openStream is an attempt of a call that waits for the first message. From then on, the stream outlives the attempt's
// context, and the caller must hang up.
func openStream[T response](attempt context.Context, m *member, open opener[T]) (*stream[T], error) {
	s := &stream[T]{member: m}
	s.ctx, s.cancel = context.WithCancelCause(context.WithoutCancel(attempt))
	detach := context.AfterFunc(attempt, s.hangUp)

	var err error
	if s.receive, err = open(s.ctx, m); err == nil {
		s.first, err = s.receive()
	}
	if !detach() && err == nil {
		err = attempt.Err()
	}
	if err != nil {
		s.hangUp()
		return nil, err
	}

	fields, _ := metadata.FromOutgoingContext(attempt)
	s.token = strings.TrimPrefix(strings.Join(fields.Get("authorization"), ""), "Bearer ")

	m.streams.Store(&s.streamWait, nil)
	notify(m.wakeMonitor)
	return s, nil
}

// next waits for the next message.
func (s *stream[T]) next() (T, error) {
	s.since.Store(uptime())
	defer s.since.Store(0)

	value, err := s.receive()
	if err != nil {
		if silence, ok := errors.AsType[*Error](context.Cause(s.ctx)); ok {
			err = silence
		}
	}
	return value, err
}

// noteEnd prepares the client for resuming a stream that has failed.
func (s *stream[T]) noteEnd(c *Client, err error) *Error {
	failure := c.failureOf(err, s.member.endpoint, false)
	switch {
	case failure.remedy == logIn && s.token != "":
		c.token.discard(s.token)
	case failure.remedy == retry:
		c.noteFailure(s.member, failure)
	}
	return failure
}

func (s *stream[T]) GetHeader() *pb.Header {
	return s.first.GetHeader()
}

func (s *stream[T]) hangUp() {
	s.cancel(nil)
	s.member.streams.Delete(&s.streamWait)
}
