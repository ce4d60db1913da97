package quorate

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"quorate.invalid/quorate/internal/pb"
)

// A leaseMember serves only renewals. It rejects those for which refuse returns an error.
type leaseMember struct {
	pb.UnimplementedLeaseServer

	refuse            func(stream int64, id uint64) *pb.ErrorDetail
	streams, renewals atomic.Int64
}

func (m *leaseMember) start(t *testing.T) *Client {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	server := grpc.NewServer()
	pb.RegisterLeaseServer(server, m)
	go server.Serve(listener)
	t.Cleanup(server.Stop)

	return connect(t, listener.Addr().String())
}

func (m *leaseMember) KeepAlive(stream pb.Lease_KeepAliveServer) error {
	number := m.streams.Add(1)
	for {
		request, err := stream.Recv()
		if err != nil {
			return nil
		}
		m.renewals.Add(1)

		response := &pb.LeaseKeepAliveResponse{Id: request.Id, TtlMs: uint64(time.Hour.Milliseconds())}
		if detail := m.refuse(number, request.Id); detail != nil {
			response = &pb.LeaseKeepAliveResponse{Id: request.Id, Error: detail}
		}
		if err := stream.Send(response); err != nil {
			return err
		}
	}
}

// keepAll adds leases with the ids from 1 and a TTL of an hour, and then makes their renewals due.
func keepAll(client *Client, count int) (leases []*lease) {
	halfDue := time.Now().Add(-7 * time.Minute)
	for id := range count {
		leases = append(leases, client.keepLease(context.Background(), uint64(id+1), time.Hour, halfDue, ErrLockLost))
	}
	go leases[0].renew(context.Background())
	return leases
}

func TestLeasesShareAStreamButNotTheirErrors(t *testing.T) {
	t.Parallel()
	member := leaseMember{refuse: func(stream int64, id uint64) *pb.ErrorDetail {
		switch {
		case id == 2:
			return &pb.ErrorDetail{Reason: pb.Reason_LEASE_NOT_FOUND}
		case id == 3:
			return &pb.ErrorDetail{Reason: pb.Reason_INVALID, Subject: "permission_denied"}
		case id == 4 && stream == 1:
			return &pb.ErrorDetail{Reason: pb.Reason_DEADLINE, Retryable: true}
		}
		return nil
	}}
	leases := keepAll(member.start(t), 200)

	for _, l := range leases[3:] {
		eventually(t, "the lease is renewed", func() bool { return l.check() > 55*time.Minute })
	}
	if streams := member.streams.Load(); streams > 20 {
		t.Errorf("the renewals took %d streams", streams)
	}

	eventually(t, "the missing lease has ended", func() bool { return leases[1].ctx.Err() != nil })
	is(t, context.Cause(leases[1].ctx), ErrLockLost)
	hasReason(t, leases[2].renew(within(t, patience)), "permission_denied")
	equal(t, leases[2].check() < 55*time.Minute, true)
}

func TestInAnOutageOneLeaseAsksForAll(t *testing.T) {
	t.Parallel()
	var isWell atomic.Bool
	member := leaseMember{refuse: func(int64, uint64) *pb.ErrorDetail {
		if isWell.Load() {
			return nil
		}
		return &pb.ErrorDetail{Reason: pb.Reason_NO_LEADER, Retryable: true}
	}}
	client := member.start(t)

	// Until the first response arrives, the client rightly sends whole batches.
	client.keepLease(t.Context(), 1000, time.Hour, time.Now().Add(-30*time.Minute), ErrLockLost)
	eventually(t, "the client knows of the outage", client.renewer.isFailing.Load)
	leases := keepAll(client, 200)

	eventually(t, "the renewals are due", func() bool { return len(client.renewer.pending()) > len(leases) })
	later := member.streams.Load() + 5
	eventually(t, "the renewals are retried", func() bool { return member.streams.Load() >= later })
	if renewals, streams := member.renewals.Load(), member.streams.Load(); renewals > streams {
		t.Errorf("the member got %d renewals on %d streams", renewals, streams)
	}

	isWell.Store(true)
	for _, l := range leases {
		eventually(t, "the lease is renewed", func() bool { return l.check() > 55*time.Minute })
	}
}

func TestALeaseCountsFromWhenItsRenewalWasSent(t *testing.T) {
	t.Parallel()
	arrival := make(chan time.Time, 1)
	member := leaseMember{refuse: func(stream int64, _ uint64) *pb.ErrorDetail {
		// A repeated renewal would rightly move the deadline, so it gets no response.
		if stream > 1 {
			<-t.Context().Done()
			return nil
		}
		arrival <- time.Now()
		time.Sleep(100 * time.Millisecond)
		return nil
	}}

	l := keepAll(member.start(t), 1)[0]
	eventually(t, "the lease is renewed", func() bool { return l.check() > 55*time.Minute })
	latest := (<-arrival).Add(time.Hour - l.margin())

	l.mutex.Lock()
	defer l.mutex.Unlock()
	if l.deadline.After(latest) {
		t.Errorf("the deadline is %v after the latest safe one", l.deadline.Sub(latest))
	}
}

// A proxy for HTTP/2 can send one stream to a member that hangs, while the connection stays alive.
func TestARenewalThatHangsDoesNotDelayTheNext(t *testing.T) {
	t.Parallel()
	var hanging sync.WaitGroup
	hanging.Add(1)
	defer hanging.Done()
	member := leaseMember{refuse: func(stream int64, _ uint64) *pb.ErrorDetail {
		if stream == 1 {
			hanging.Wait()
		}
		return nil
	}}

	l := member.start(t).keepLease(t.Context(), 1, time.Second, time.Now(), ErrLockLost)
	eventually(t, "the lease is renewed", func() bool { return l.check() > time.Minute })
}

func TestLeasesFallIntoStepAndNoneIsRenewedLate(t *testing.T) {
	r := newRenewer(&Client{closed: t.Context()})
	r.client.renewer = r
	start := time.Now()
	renewedAt := map[*lease]time.Time{}

	// A lease begins every 100 ms, and each renewal succeeds at once.
	batches := 0
	for ms := 0; ms < 20_000; ms += 100 {
		now := start.Add(time.Duration(ms) * time.Millisecond)
		if ms < 2000 {
			renewedAt[r.client.keepLease(t.Context(), 1, 10*time.Second, now, ErrLockLost)] = now
		}

		batch, _ := r.step(now)
		for _, l := range batch {
			if gap := now.Sub(renewedAt[l]); gap > 2*time.Second {
				t.Fatalf("a lease was renewed after %v", gap)
			}
			l.extend(now, l.ttl)
			renewedAt[l] = now
		}
		batches += min(len(batch), 1)
	}
	if batches < 9 || batches > 20 {
		t.Errorf("20 leases took %d batches in 20 s", batches)
	}
}
