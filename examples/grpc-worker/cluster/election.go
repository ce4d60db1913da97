package cluster

import (
	"context"
	"errors"
	"time"

	pb "example.com/worker/quorate/v1"
)

// A member repeats a candidate's position every second. After this much silence, it is paused or cut off.
const silenceMax = 1500 * time.Millisecond

// How often a leader checks that its key has not been deleted.
const checkInterval = time.Second

// ErrDeposed means that another candidate may lead by now.
var ErrDeposed = errors.New("the leadership is lost")

// Leadership lasts until its session ends or its key is deleted.
type Leadership struct {
	Context context.Context // ends with the leadership
	Guard   *pb.Guard       // has the fencing token, for other systems
	end     context.CancelCauseFunc
	session *Session
}

// update is a response to Campaign, or the error that has ended the call.
type update struct {
	granted *pb.Held
	err     error
}

// Campaign waits until the session leads the election. After an error, close the session, because it may be elected.
func (s *Session) Campaign(ctx context.Context, name, value string) (*Leadership, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()

	request := &pb.CampaignRequest{Name: []byte(name), SessionId: s.id, Value: []byte(value)}
	hangUpLast := func() {}
	for ctx.Err() == nil {
		updates, hangUp := s.startCampaign(ctx, request)
		last := receive(updates)

		// The place in the queue lasts while any call does, so the last call ends only once this one has answered.
		if last.err == nil {
			hangUpLast()
			hangUpLast = hangUp
		} else {
			hangUp()
		}

		for last.err == nil && last.granted == nil {
			last = receive(updates)
		}
		if last.granted != nil {
			return s.lead(name, last.granted), nil
		}
		if !mayQueueAgain(last.err) {
			return nil, errors.Join(context.Cause(s.ctx), last.err)
		}
		time.Sleep(retryPause)
	}
	return nil, errors.Join(context.Cause(s.ctx), ctx.Err())
}

// startCampaign calls the next member. It returns the call's updates, and a function that ends the call.
func (s *Session) startCampaign(ctx context.Context, request *pb.CampaignRequest) (<-chan update, func()) {
	ctx, hangUp := context.WithCancel(ctx)
	updates := make(chan update, 1)

	go func() {
		stream, err := pb.NewElectionClient(s.cluster.Calls).Campaign(ctx, request)
		for err == nil {
			var response *pb.LockAcquireResponse
			if response, err = stream.Recv(); err == nil {
				deliver(ctx, updates, update{granted: response.GetGranted()})
			}
		}
		deliver(ctx, updates, update{err: err})
	}()
	return updates, hangUp
}

func deliver(ctx context.Context, updates chan<- update, next update) {
	select {
	case updates <- next:
	case <-ctx.Done():
	}
}

var errSilent = errors.New("the member is silent")

func receive(updates <-chan update) update {
	select {
	case next := <-updates:
		return next
	case <-time.After(silenceMax):
		return update{err: errSilent}
	}
}

// mayQueueAgain also accepts LOCK_LOST, which means that the call's member has failed and the entry was deleted.
func mayQueueAgain(err error) bool {
	return errors.Is(err, errSilent) || mayPass(err) || detailOf(err).GetReason() == pb.Reason_LOCK_LOST
}

func (s *Session) lead(name string, held *pb.Held) *Leadership {
	l := &Leadership{Guard: &pb.Guard{OwnerKey: held.OwnerKey, FencingToken: held.FencingToken}, session: s}
	l.Context, l.end = context.WithCancelCause(s.ctx)
	go l.checkKey(name)
	return l
}

// checkKey ends the leadership if an operator deletes its key. A failed check proves nothing.
func (l *Leadership) checkKey(name string) {
	election := pb.NewElectionClient(l.session.cluster.Calls)
	for l.Held() {
		time.Sleep(checkInterval)
		response, err := repeat(l.Context, election.Leader, &pb.LeaderRequest{Name: []byte(name)})
		if err == nil && response.Leader.GetCreateRevision() != l.Guard.FencingToken {
			l.end(ErrDeposed)
		}
	}
}

// Held reports whether this process may act as the leader. A pause can follow, so its writes still need the guard.
func (l *Leadership) Held() bool {
	return l.session.Alive() && l.Context.Err() == nil
}

// Put is a fenced write: the cluster applies it only while this session leads. After an error other than ErrDeposed, the
// outcome may be unknown.
func (l *Leadership) Put(ctx context.Context, key, value string) error {
	_, err := l.session.Txn(ctx, Put(key, value), l.Guard)
	if detailOf(err).GetReason() == pb.Reason_LOCK_LOST {
		l.end(ErrDeposed)
		return ErrDeposed
	}
	return err
}
