package quorate

import (
	"context"
	"maps"
	"runtime"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"quorate.invalid/quorate/internal/pb"
)

const (
	// A larger request gets a stream of its own, so that it delays no others.
	pipelinedBytesMax = 1500

	// batchCallsMax keeps a message within the 64 KiB that every member accepts.
	batchCallsMax = 32
)

// A pipeline carries concurrent gets and puts to one member in batches, which costs both sides much less than a
// stream for each.
type pipeline struct {
	fields   metadata.MD // a stream keeps the token with which it was opened
	queue    chan *pipelined
	replaced chan struct{}
	ctx      context.Context
	end      context.CancelCauseFunc // its cause is the stream's error

	mutex   sync.Mutex
	lastID  uint64
	waiting map[uint64]*pipelined
}

type pipelined struct {
	call   *pb.PipelineCall
	answer chan *pb.PipelineAnswer
}

// viaPipeline makes one attempt of a call. Like [member.Invoke], it says whether a failed request was sent.
func (c *Client) viaPipeline(ctx context.Context, m *member, call *pb.PipelineCall) (*pb.PipelineAnswer, error) {
	if deadline, ok := ctx.Deadline(); ok {
		call.TimeoutMs = uint64(max(time.Until(deadline).Milliseconds(), 1))
	}

	p := c.pipelineTo(ctx, m)
	request := p.register(call)
	defer p.forget(call.Id)

	select {
	case p.queue <- request:
	case <-p.ctx.Done():
		return nil, fromStatus(context.Cause(p.ctx), m.endpoint, false)
	case <-ctx.Done():
		return nil, fromStatus(ctx.Err(), m.endpoint, false)
	}

	select {
	case answer := <-request.answer:
		if failure := answer.GetFailure(); failure != nil {
			return nil, fromStatus(statusOf(failure), m.endpoint, true)
		}
		return answer, nil
	case <-p.ctx.Done():
		// Whatever has ended the stream, it says nothing about this call.
		message := m.endpoint + ": " + status.Convert(context.Cause(p.ctx)).Message()
		return nil, &Error{Reason: "connection", Message: message, MaybeApplied: true, remedy: retry}
	case <-ctx.Done():
		return nil, fromStatus(ctx.Err(), m.endpoint, true)
	}
}

// pipelineTo returns the member's pipeline. It opens a new one if the last has ended, or has other metadata than ctx.
func (c *Client) pipelineTo(ctx context.Context, m *member) *pipeline {
	fields, _ := metadata.FromOutgoingContext(ctx)

	m.pipelineMutex.Lock()
	defer m.pipelineMutex.Unlock()

	if old := m.pipeline; old != nil {
		if old.ctx.Err() == nil && maps.EqualFunc(old.fields, fields, slices.Equal) {
			return old
		}
		close(old.replaced)
	}

	p := &pipeline{
		fields:   fields,
		queue:    make(chan *pipelined),
		replaced: make(chan struct{}),
		waiting:  map[uint64]*pipelined{},
	}
	p.ctx, p.end = context.WithCancelCause(c.closed)
	c.spawn(func() { p.end(p.run(c, m)) })

	m.pipeline = p
	return p
}

// run opens the stream, and delivers its answers until it fails.
func (p *pipeline) run(c *Client, m *member) error {
	stream, err := pb.NewKvClient(m).Pipeline(metadata.NewOutgoingContext(p.ctx, p.fields))
	if err != nil {
		return err
	}

	// Send nothing until the member has accepted the stream, so that a rejection leaves no outcome unknown.
	if header, _ := stream.Header(); header != nil {
		c.spawn(func() { p.send(stream) })
	}

	for {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		for _, answer := range response.GetAnswers() {
			if request := p.forget(answer.GetId()); request != nil {
				request.answer <- answer
			}
		}
	}
}

func (p *pipeline) send(stream grpc.BidiStreamingClient[pb.PipelineRequest, pb.PipelineResponse]) {
	for {
		var batch []*pb.PipelineCall
		select {
		case first := <-p.queue:
			batch = append(batch, first.call)
		case <-p.replaced:
			// The member answers the calls that it has, and then ends the stream.
			_ = stream.CloseSend()
			return
		case <-p.ctx.Done():
			return
		}

		// Callers that are about to run can share this message.
		runtime.Gosched()
		for isDrained := false; !isDrained && len(batch) < batchCallsMax; {
			select {
			case next := <-p.queue:
				batch = append(batch, next.call)
			default:
				isDrained = true
			}
		}

		// If this fails, Recv returns the cause.
		if stream.Send(&pb.PipelineRequest{Calls: batch}) != nil {
			return
		}
	}
}

func (p *pipeline) register(call *pb.PipelineCall) *pipelined {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	p.lastID++
	call.Id = p.lastID
	request := &pipelined{call: call, answer: make(chan *pb.PipelineAnswer, 1)}
	p.waiting[call.Id] = request
	return request
}

// forget returns the call, or nil if it is no longer waiting.
func (p *pipeline) forget(id uint64) *pipelined {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	request := p.waiting[id]
	delete(p.waiting, id)
	return request
}

// statusOf returns the error with which a call of its own would have failed.
func statusOf(failure *pb.Failure) error {
	s := status.New(codes.Code(failure.GetCode()), failure.GetMessage()).Proto()
	if err := (proto.UnmarshalOptions{Merge: true}).Unmarshal(failure.GetDetails(), s); err != nil {
		return err
	}
	return status.ErrorProto(s)
}
