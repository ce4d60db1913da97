package quorate

import (
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"quorate.invalid/quorate/internal/pb"
)

// A scriptedMember serves only pipelines, and answers each get at once unless its key is "stuck". Its headers
// come with the first response, so a client that waited for them would never send a call.
type scriptedMember struct {
	pb.UnimplementedKvServer

	firstStreamFails bool
	streams, stuck   atomic.Int64
	oversized        atomic.Bool
}

func (s *scriptedMember) start(t *testing.T) *Client {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	server := grpc.NewServer()
	pb.RegisterKvServer(server, s)
	go server.Serve(listener)
	t.Cleanup(server.Stop)

	return connect(t, listener.Addr().String())
}

func (s *scriptedMember) Pipeline(stream grpc.BidiStreamingServer[pb.PipelineRequest, pb.PipelineResponse]) error {
	fails := s.streams.Add(1) == 1 && s.firstStreamFails
	var stuck sync.WaitGroup
	defer stuck.Wait()

	for bytes := 0; ; {
		message, err := stream.Recv()
		if err != nil {
			return nil
		}
		if bytes += proto.Size(message); bytes > 1<<20 {
			s.oversized.Store(true)
		}

		var response pb.PipelineResponse
		for _, call := range message.GetCalls() {
			answer := &pb.PipelineAnswer{Id: call.GetId(), Answer: &pb.PipelineAnswer_Range{Range: &pb.RangeResponse{}}}
			if fails {
				answer.Answer = &pb.PipelineAnswer_Failure{Failure: &pb.Failure{Code: int32(codes.Unavailable)}}
			}

			if string(call.GetRange().GetQuery().GetKeys().GetKey()) != "stuck" {
				response.Answers = append(response.Answers, answer)
				continue
			}
			s.stuck.Add(1)
			stuck.Go(func() {
				<-stream.Context().Done()
				s.stuck.Add(-1)
			})
		}

		if err := stream.Send(&response); err != nil {
			return err
		}
	}
}

func TestAStreamIsReplacedBeforeAProxyWouldEndIt(t *testing.T) {
	t.Parallel()
	var member scriptedMember
	ctx, client := within(t, patience), member.start(t)

	var callers sync.WaitGroup
	for range 16 {
		callers.Go(func() {
			for range 200 {
				must(client.Get(ctx, strings.Repeat("k", 1000)))
			}
		})
	}
	callers.Wait()

	equal(t, member.oversized.Load(), false)
	if streams := member.streams.Load(); streams > 8 {
		t.Fatalf("3 MiB of requests took %d streams", streams)
	}
}

func TestADroppedCallIsCancelledOnceTheOthersOnItsStreamHaveEnded(t *testing.T) {
	t.Parallel()
	var member scriptedMember
	ctx, client := within(t, patience), member.start(t)

	getStuck := func(count int64) (giveUp func()) {
		ctx, cancel := context.WithCancel(ctx)
		result := inBackground(func() (*GetResponse, error) { return client.Get(ctx, "stuck") })
		eventually(t, "the call has arrived", func() bool { return member.stuck.Load() == count })

		return func() {
			cancel()
			is(t, errorOf(result()), context.Canceled)
		}
	}
	giveUpFirst, giveUpSecond := getStuck(1), getStuck(2)

	giveUpFirst()
	must(client.Get(ctx, "key"))
	equal(t, member.streams.Load(), 2)
	equal(t, member.stuck.Load(), 2)

	giveUpSecond()
	eventually(t, "both calls are cancelled", func() bool { return member.stuck.Load() == 0 })
}

func TestARetryGetsANewStream(t *testing.T) {
	t.Parallel()
	member := scriptedMember{firstStreamFails: true}

	must(member.start(t).Get(within(t, patience), "key"))
	equal(t, member.streams.Load(), 2)
}
