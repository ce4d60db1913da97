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

	// So does a range that can return more keys.
	pipelinedKeysMax = 100

	// After a value of this size, each get has a stream of its own for a while, so that small values pass large ones.
	largeValueBytesMin = 64 << 10
	largeValueMemory   = 10 * time.Second

	// batchCallsMax keeps a message within the 64 KiB that every member accepts.
	batchCallsMax = 32

	// streamBytesMax retires a stream in time for nginx, which applies its limit for one request, by default 1 MiB,
	// to a whole stream.
	streamBytesMax = 512 << 10

	// gRPC puts a flag and a length before each message.
	messagePrefixBytes = 5
)

// Each kind of call has a pipeline of its own. A stream's responses arrive in order, so a write must not share one with a
// get of a large value. A member stops reading a stream that has a few ranges in flight, so gets must not share theirs.
type pipelineKind int

const (
	forGets pipelineKind = iota
	forRanges
	forWrites
	pipelineKindCount
)

func kindOf(call *pb.PipelineCall) pipelineKind {
	switch {
	case call.GetRange() == nil:
		return forWrites
	case call.GetRange().GetQuery().GetKeys().GetKey() == nil:
		return forRanges
	}
	return forGets
}

// A pipeline carries concurrent calls of one kind to one member in batches, which costs both sides much less than a
// stream for each.
//
// It takes new calls until it is retired, and ends after its last response. A member cannot cancel a single call, so a
// caller that gives up retires the pipeline, and the whole stream is cancelled once nobody waits for it.
type pipeline struct {
	fields  metadata.MD // a stream keeps the token with which it was opened
	queue   chan *pipelined
	retired context.Context
	retire  context.CancelFunc
	ctx     context.Context
	end     context.CancelCauseFunc // its cause is the stream's error

	mutex        sync.Mutex
	lastID       uint64
	waiting      map[uint64]*pipelined
	hasAbandoned bool
}

type pipelined struct {
	call     *pb.PipelineCall
	answer   *pb.PipelineAnswer // guarded by the pipeline's mutex
	answered chan struct{}
}

// mayPipeline reports whether a request can share a stream. The program's interceptors and handlers see only whole streams.
func (c *Client) mayPipeline(request proto.Message) bool {
	return len(c.config.DialOptions) == 0 && proto.Size(request) <= pipelinedBytesMax
}

// viaPipeline makes one attempt of a call. Like [member.Invoke], it says whether a failed request was sent. The
// call must never change afterwards.
func (c *Client) viaPipeline(ctx context.Context, m *member, call *pb.PipelineCall) (*pb.PipelineAnswer, error) {
	if deadline, ok := ctx.Deadline(); ok {
		call.TimeoutMs = uint64(max(time.Until(deadline).Milliseconds(), 1))
	}

	call.RequestId = requestIDOf(ctx)

	for {
		p := c.pipelineTo(ctx, m, kindOf(call))
		request := p.register(call)
		if request == nil {
			continue
		}

		var cause error
		select {
		case p.queue <- request:
			return p.await(ctx, m, request)
		case <-p.retired.Done():
		case <-p.ctx.Done():
			cause = context.Cause(p.ctx)
		case <-ctx.Done():
			cause = ctx.Err()
		}

		p.leave(request, false)
		if cause != nil {
			return nil, fromStatus(cause, m.endpoint, false)
		}
	}
}

// await waits for the response to a call that may have been sent.
func (p *pipeline) await(ctx context.Context, m *member, request *pipelined) (*pb.PipelineAnswer, error) {
	select {
	case <-request.answered:
	case <-p.ctx.Done():
	case <-ctx.Done():
	}

	answer := p.leave(request, true)
	switch {
	case answer.GetFailure() != nil:
		err := fromStatus(statusOf(answer.GetFailure()), m.endpoint, true)
		if err.remedy == retry {
			// A balancer may give the retry a better member, but only on a new stream.
			p.retire()
		}
		return nil, err

	case answer != nil:
		return answer, nil

	case ctx.Err() != nil:
		return nil, fromStatus(ctx.Err(), m.endpoint, true)
	}
	return nil, fromStatus(context.Cause(p.ctx), m.endpoint, true)
}

// pipelineTo returns the member's pipeline. It opens a new one if the last is retired, or has other metadata than ctx.
func (c *Client) pipelineTo(ctx context.Context, m *member, kind pipelineKind) *pipeline {
	current := &m.pipelines[kind]
	fields, _ := metadata.FromOutgoingContext(ctx)
	delete(fields, requestIDField)

	m.pipelineMutex.Lock()
	defer m.pipelineMutex.Unlock()

	if old := *current; old != nil {
		if old.ctx.Err() == nil && old.retired.Err() == nil && maps.EqualFunc(old.fields, fields, slices.Equal) {
			return old
		}
		old.retire()
	}

	p := &pipeline{fields: fields, queue: make(chan *pipelined), waiting: map[uint64]*pipelined{}}
	p.retired, p.retire = context.WithCancel(context.Background())
	p.ctx, p.end = context.WithCancelCause(c.closed)
	c.spawn(func() { p.end(p.run(c, m)) })

	*current = p
	return p
}

// run opens the stream, and delivers its answers until it fails.
func (p *pipeline) run(c *Client, m *member) error {
	stream, err := pb.NewKvClient(m).Pipeline(metadata.NewOutgoingContext(p.ctx, p.fields))
	if err != nil {
		return err
	}

	// The calls directly follow the stream's headers, so a new stream costs no round trip.
	c.spawn(func() { p.send(stream) })

	// If the stream is rejected, each call would have got the same error by itself.
	if header, _ := stream.Header(); header == nil {
		_, err := stream.Recv()
		return err
	}

	for {
		response, err := stream.Recv()
		if err != nil {
			// Whatever has ended an accepted stream, it says nothing about the calls on it.
			return status.Error(codes.Unavailable, status.Convert(err).Message())
		}
		p.deliver(response.GetAnswers())
	}
}

func (p *pipeline) send(stream grpc.BidiStreamingClient[pb.PipelineRequest, pb.PipelineResponse]) {
	// The member answers the calls that it has, and then ends the stream.
	defer stream.CloseSend()

	for sentBytes := 0; sentBytes < streamBytesMax; {
		var batch []*pb.PipelineCall
		select {
		case first := <-p.queue:
			batch = append(batch, first.call)
		case <-p.retired.Done():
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

		message := &pb.PipelineRequest{Calls: batch}
		if stream.Send(message) != nil {
			return // Recv reports the cause
		}
		sentBytes += messagePrefixBytes + proto.Size(message)
	}
	p.retire()
}

// register returns nil if the pipeline is retired.
func (p *pipeline) register(call *pb.PipelineCall) *pipelined {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	if p.retired.Err() != nil {
		return nil
	}

	p.lastID++
	call.Id = p.lastID
	request := &pipelined{call: call, answered: make(chan struct{})}
	p.waiting[call.Id] = request
	return request
}

func (p *pipeline) deliver(answers []*pb.PipelineAnswer) {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	for _, answer := range answers {
		if request := p.waiting[answer.GetId()]; request != nil && request.answer == nil {
			request.answer = answer
			close(request.answered)
		}
	}
}

// leave ends a caller's wait. It returns the response, or nil if none has arrived.
func (p *pipeline) leave(request *pipelined, wasSent bool) *pb.PipelineAnswer {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	delete(p.waiting, request.call.Id)
	if wasSent && request.answer == nil {
		p.hasAbandoned = true
		p.retire()
	}

	if p.hasAbandoned && len(p.waiting) == 0 {
		p.end(context.Canceled)
	}
	return request.answer
}

// statusOf returns the error with which a call of its own would have failed.
func statusOf(failure *pb.Failure) error {
	s := status.New(codes.Code(failure.GetCode()), failure.GetMessage()).Proto()
	if err := (proto.UnmarshalOptions{Merge: true}).Unmarshal(failure.GetDetails(), s); err != nil {
		return err
	}
	return status.ErrorProto(s)
}
