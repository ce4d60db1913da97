package quorate

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate.invalid/quorate/internal/pb"
)

// A troubledMember passes each call of Election.Leader to its function, and counts those calls.
type troubledMember struct {
	pb.UnimplementedElectionServer

	respond func(context.Context) error
	calls   atomic.Int64
}

func (m *troubledMember) start(t *testing.T) (endpoint string) {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	server := grpc.NewServer()
	pb.RegisterElectionServer(server, m)
	go server.Serve(listener)
	t.Cleanup(server.Stop)

	return listener.Addr().String()
}

func (m *troubledMember) Leader(ctx context.Context, _ *pb.LeaderRequest) (*pb.LeaderResponse, error) {
	m.calls.Add(1)
	return &pb.LeaderResponse{}, m.respond(ctx)
}

// askAtOnce starts this many calls, and returns a function that waits until the member has answered them all.
func askAtOnce(t *testing.T, client *Client, callers int) (wait func()) {
	ctx := within(t, patience)
	var group sync.WaitGroup
	for range callers {
		group.Go(func() {
			if _, err := client.Leader(ctx, "election"); err != ErrNoLeader {
				t.Error(err)
			}
		})
	}
	return group.Wait
}

// checkPace fails if the member gets more than a few calls a second, beyond the first of each caller.
func checkPace(t *testing.T, m *troubledMember, firstCalls, further int64, began time.Time) {
	t.Helper()
	eventually(t, "some calls are repeated", func() bool { return m.calls.Load() >= firstCalls+further })

	if retries, took := m.calls.Load()-firstCalls, time.Since(began); retries > 8+int64(5*took.Seconds()) {
		t.Errorf("%d retries in %v", retries, took)
	}
}

func TestRetriesDoNotGrowWithTheNumberOfCallers(t *testing.T) {
	for _, reason := range []pb.Reason{pb.Reason_LEASE_EXPIRED, pb.Reason_OVERLOADED} {
		t.Run(reason.String(), func(t *testing.T) {
			t.Parallel()
			var isWell atomic.Bool
			member := troubledMember{respond: func(context.Context) error {
				if isWell.Load() {
					return nil
				}
				return must(status.New(codes.Unavailable, "").WithDetails(&pb.ErrorDetail{Reason: reason, Retryable: true})).Err()
			}}

			began := time.Now()
			wait := askAtOnce(t, connect(t, member.start(t)), 200)
			checkPace(t, &member, 200, 6, began)

			isWell.Store(true)
			wait()
		})
	}
}

func TestDuringAnOutageANewCallAsksOnlyOneMember(t *testing.T) {
	t.Parallel()
	var isWell atomic.Bool
	member := troubledMember{respond: func(context.Context) error {
		if isWell.Load() {
			return nil
		}
		return must(status.New(codes.Unavailable, "").WithDetails(&pb.ErrorDetail{Reason: pb.Reason_NO_LEADER, Retryable: true})).Err()
	}}
	client := connect(t, member.start(t), member.start(t), member.start(t))

	waitForFirst := askAtOnce(t, client, 5)
	eventually(t, "the outage is known", client.backoffs.lanes[leaderLane].isStalled)
	before := member.calls.Load()
	waitForRest := askAtOnce(t, client, 100)

	pauses := &client.backoffs.lanes[leaderLane].pauses
	later := pauses.Load() + 2
	eventually(t, "two more rounds have passed", func() bool { return pauses.Load() >= later })
	if calls := member.calls.Load() - before; calls >= 250 {
		t.Errorf("100 callers made %d calls", calls)
	}

	isWell.Store(true)
	waitForFirst()
	waitForRest()
}

func TestSlowMembersGetFewHedges(t *testing.T) {
	t.Parallel()
	proceed := make(chan struct{})
	member := troubledMember{respond: func(ctx context.Context) error {
		select {
		case <-proceed:
		case <-ctx.Done():
		}
		return ctx.Err()
	}}

	began := time.Now()
	wait := askAtOnce(t, connect(t, member.start(t), member.start(t)), 200)
	checkPace(t, &member, 200, 2, began)

	close(proceed)
	wait()
}

func TestAllCallsLeaveAMemberThatOneHasOvertaken(t *testing.T) {
	t.Parallel()
	stuck := troubledMember{respond: func(ctx context.Context) error {
		<-ctx.Done()
		return ctx.Err()
	}}
	well := troubledMember{respond: func(context.Context) error { return nil }}

	// One hedge after another would take minutes.
	askAtOnce(t, connect(t, stuck.start(t), well.start(t)), 200)()
}

func TestTheConnectionToAPausedMemberIsKept(t *testing.T) {
	ctx, _, key := begin(t)
	client, proxies := connectByProxies(t, shared.Endpoints[0])
	must(client.Put(ctx, key, ""))
	m := client.members.all()[0]
	socket, silenced := m.socket.Load(), m.silenced.next()

	proxies[0].Silence()
	put := inBackground(func() (*PutResponse, error) { return client.Put(ctx, key, "") })
	<-silenced
	equal(t, socket.isClosed.Load(), false)

	proxies[0].Heal()
	must(put())
}
