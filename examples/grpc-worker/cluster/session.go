package cluster

import (
	"context"
	"errors"
	"sync"
	"time"

	pb "example.com/worker/quorate/v1"
)

// With this many renewals, a session outlasts an election and a paused member at the same time.
const renewalsPerTTL = 8

// ErrSessionEnded means that the session was closed, or may have expired.
var ErrSessionEnded = errors.New("the session has ended")

// Session renews itself until it is closed. It owns locks, and makes writes safe to repeat.
type Session struct {
	cluster *Cluster
	id      uint64
	ttl     time.Duration
	ctx     context.Context // ends with the session
	end     context.CancelCauseFunc

	expiryMutex sync.Mutex
	validUntil  time.Time

	writeMutex sync.Mutex
	lastSeq    uint64
}

// OpenSession opens a session that expires ttl after its last renewal.
func (c *Cluster) OpenSession(ctx context.Context, ttl time.Duration) (*Session, error) {
	request := &pb.SessionOpenRequest{TtlMs: uint64(ttl.Milliseconds())}
	for {
		sent := time.Now()
		opened, err := repeat(ctx, pb.NewSessionClient(c.Calls).Open, request)
		if err != nil {
			return nil, err
		}

		// After an outage, too little of this session's time is certain. It expires by itself.
		if time.Since(sent) > ttl/2 {
			continue
		}

		s := &Session{cluster: c, id: opened.SessionId, ttl: ttl}
		s.ctx, s.end = context.WithCancelCause(context.Background())
		s.extend(sent, opened.TtlMs)
		go s.keepAlive()
		return s, nil
	}
}

// Alive reads the clocks, because a timer fires too late after a pause. Only the wall clock counts a suspension.
func (s *Session) Alive() bool {
	s.expiryMutex.Lock()
	defer s.expiryMutex.Unlock()

	if time.Until(s.validUntil) <= 0 || time.Until(s.validUntil.Round(0)) <= 0 {
		s.end(ErrSessionEnded)
	}
	return s.ctx.Err() == nil
}

// keepAlive does not wait for the answers, so a paused member delays no later renewal.
func (s *Session) keepAlive() {
	for s.Alive() {
		go s.renew()
		time.Sleep(s.ttl / renewalsPerTTL)
	}
}

// renew opens a stream of its own, which gRPC gives to the next member. After a failure, the next renewal is the retry.
func (s *Session) renew() {
	ctx, cancel := context.WithTimeout(s.ctx, s.ttl)
	defer cancel()

	sent := time.Now()
	stream, err := pb.NewSessionClient(s.cluster.renewals).KeepAlive(ctx)
	if err != nil || stream.Send(&pb.LeaseKeepAliveRequest{Id: s.id}) != nil {
		return
	}

	response, err := stream.Recv()
	if err != nil {
		return
	}
	if response.Error.GetReason() == pb.Reason_LEASE_NOT_FOUND {
		s.end(ErrSessionEnded)
	}
	s.extend(sent, response.TtlMs)
}

// extend counts from before the request was sent, because the answer may have been delayed. It leaves 5 % for clock drift.
func (s *Session) extend(sent time.Time, ttlMs uint64) {
	s.expiryMutex.Lock()
	defer s.expiryMutex.Unlock()

	until := sent.Add(time.Duration(ttlMs) * time.Millisecond * 95 / 100)
	if until.After(s.validUntil) {
		s.validUntil = until
		time.AfterFunc(time.Until(until), func() { s.Alive() })
	}
}

// Txn applies a transaction at most once, and only while the guards hold. After an error, the outcome may be unknown.
func (s *Session) Txn(ctx context.Context, txn *pb.Txn, guards ...*pb.Guard) (*pb.TxnResponse, error) {
	s.writeMutex.Lock()
	defer s.writeMutex.Unlock()

	// Each attempt has the same number. No earlier write will be repeated, so their stored responses can go.
	s.lastSeq++
	number := &pb.SessionSeq{SessionId: s.id, Seq: s.lastSeq, AckBelow: s.lastSeq}
	request := &pb.TxnRequest{Txn: txn, WriteOptions: &pb.WriteOptions{Session: number, Guards: guards}}
	return repeat(ctx, pb.NewKvClient(s.cluster.Calls).Txn, request)
}

// Put returns a transaction that sets one key.
func Put(key, value string) *pb.Txn {
	put := &pb.PutRequest{Key: []byte(key), Value: []byte(value)}
	return &pb.Txn{ThenOps: []*pb.Op{{Op: &pb.Op_Put{Put: put}}}}
}

// Close gives up the session's locks and its places in queues. If no member answers, the session expires.
func (s *Session) Close() {
	s.end(ErrSessionEnded)

	ctx, cancel := context.WithTimeout(context.Background(), s.ttl)
	defer cancel()
	_, _ = repeat(ctx, pb.NewSessionClient(s.cluster.Calls).Close, &pb.SessionCloseRequest{SessionId: s.id})
}
