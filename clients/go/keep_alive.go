package quorate

import (
	"context"
	"sync"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// keepAlive makes one attempt to renew leases, and passes each response to its lease. It fails if any lease needs
// another attempt. Each attempt has its own stream, because a long one goes silent with its member.
func (r *renewer) keepAlive(ctx context.Context, m *member, leases []*lease) (last *pb.LeaseKeepAliveResponse, err error) {
	var sending sync.WaitGroup
	defer sending.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	sent := time.Now()
	stream, err := pb.NewLeaseClient(m).KeepAlive(ctx)
	if err != nil {
		return nil, err
	}

	// During an outage, one lease finds out for all whether the member serves.
	serves := make(chan struct{})
	noteServes := sync.OnceFunc(func() { close(serves) })
	if !r.isFailing.Load() {
		noteServes()
	}

	// A member stops reading while its responses are unread, so the requests need a goroutine of their own.
	sending.Go(func() { sendRenewals(ctx, stream, leases, serves) })

	awaited := make(map[uint64]*lease, len(leases))
	for _, l := range leases {
		awaited[l.id] = l
	}

	var retryable error
	for len(awaited) > 0 {
		if last, err = stream.Recv(); err != nil {
			return nil, err
		}

		var failure *Error
		if last.GetError() != nil {
			failure = fromDetail(last.GetError(), last.GetErrorMessage())
		}
		if failure != nil && (failure.isUnableToServe() || failure.remedy == logIn) {
			r.isFailing.Store(true)
			return nil, failure
		}

		switch l := awaited[last.GetId()]; {
		case l == nil:
		case failure == nil:
			l.extend(sent, milliseconds(last.GetTtlMs()))
			m.backlogs[renewalLane].noteAnswer()
		case failure.remedy == giveUp:
			l.reject(failure)
		default:
			retryable = failure
		}
		delete(awaited, last.GetId())
		noteServes()
	}

	r.isFailing.Store(false)

	// Waiting for the end of the stream saves resetting it.
	_, _ = stream.Recv()
	return last, retryable
}

// sendRenewals sends the first request at once, and the others when serves is closed. If it fails, Recv returns the cause.
func sendRenewals(ctx context.Context, stream pb.Lease_KeepAliveClient, leases []*lease, serves <-chan struct{}) {
	defer stream.CloseSend()

	for index, l := range leases {
		if index == 1 {
			select {
			case <-serves:
			case <-ctx.Done():
				return
			}
		}
		if stream.Send(&pb.LeaseKeepAliveRequest{Id: l.id}) != nil {
			return
		}
	}
}
