package quorate

import (
	"context"
	"math/rand/v2"
	"time"

	"google.golang.org/protobuf/proto"

	"quorate.invalid/quorate/internal/pb"
)

// newLeaseID returns an id that the client may choose. The cluster generates larger ones.
func newLeaseID() uint64 {
	return 1 + rand.Uint64N(1<<52-1)
}

// grantAndKeep grants a lease that belongs to no lock, and starts to renew it.
func (c *Client) grantAndKeep(ctx context.Context, ttl time.Duration) (*lease, error) {
	sent := time.Now()
	id, err := c.grant(ctx, 0, ttl)
	if err != nil {
		return nil, err
	}
	return c.keepLease(ctx, id, ttl, sent, ErrLeaseLost), nil
}

// grantAndCommit grants a lease, and runs a transaction that uses it. With atOnce, both take one round of replication, but a
// rejected grant shows only as "lease_not_found", so the caller's next attempt must do without.
func (c *Client) grantAndCommit(ctx context.Context, id uint64, ttl time.Duration, txn *pb.Txn, atOnce bool) (*pb.TxnResponse, error) {
	if !atOnce {
		if _, err := c.grant(ctx, id, ttl); err != nil {
			return nil, err
		}
		return c.commit(ctx, txn, writeOptions{})
	}

	return c.write(ctx, proto.Size(txn), func(ctx context.Context, m *member, seq *pb.SessionSeq) (*pb.TxnResponse, error) {
		// With a number of its own, a late copy of the grant cannot revive the lease.
		grantSeq := &pb.SessionSeq{SessionId: seq.SessionId, Seq: seq.Seq + 1, AckBelow: seq.AckBelow}
		return pb.NewLeasedKvClient(m).Txn(ctx, &pb.LeasedTxnRequest{
			Grant: grantRequest(id, ttl, grantSeq),
			Txn:   &pb.TxnRequest{Txn: txn, WriteOptions: &pb.WriteOptions{Session: seq}},
		})
	})
}

func putOnLease(key, value string, lease uint64) []*pb.Op {
	return []*pb.Op{{Op: &pb.Op_Put{Put: &pb.PutRequest{Key: []byte(key), Value: []byte(value), Lease: lease}}}}
}

// grant creates a lease, and returns its id. With the id 0, the cluster chooses one.
func (c *Client) grant(ctx context.Context, id uint64, ttl time.Duration) (uint64, error) {
	granted, err := c.write(ctx, 0, func(ctx context.Context, m *member, seq *pb.SessionSeq) (*pb.LeaseGrantResponse, error) {
		return pb.NewLeaseClient(m).Grant(ctx, grantRequest(id, ttl, seq))
	})
	return granted.GetId(), err
}

func grantRequest(id uint64, ttl time.Duration, seq *pb.SessionSeq) *pb.LeaseGrantRequest {
	return &pb.LeaseGrantRequest{Id: id, TtlMs: uint64(max(ttl.Milliseconds(), 0)), WriteOptions: &pb.WriteOptions{Session: seq}}
}

// revoke ends a lease, and returns the number of keys that this has deleted.
func (c *Client) revoke(ctx context.Context, id uint64) (uint64, error) {
	send := func(ctx context.Context, m *member, seq *pb.SessionSeq) (*pb.LeaseRevokeResponse, error) {
		return pb.NewLeaseClient(m).Revoke(ctx, &pb.LeaseRevokeRequest{Id: id, WriteOptions: &pb.WriteOptions{Session: seq}})
	}
	revoked, err := c.write(ctx, 0, send)

	// A lease must be able to end even if the cluster has no room for a session. Revoking it twice is harmless.
	if failedWith(err, ReasonOverloaded) && limitKindOf(err) == limitCluster {
		revoked, err = c.call(ctx, plan{isWrite: true}, func(ctx context.Context, m *member) (*pb.LeaseRevokeResponse, error) {
			return send(ctx, m, nil)
		})
	}

	if failedWith(err, ReasonLeaseNotFound) {
		return 0, nil
	}
	return revoked.GetDeleted(), err
}

// revocation returns a clean-up that tries for up to limit to end a lease that is no longer needed.
func (c *Client) revocation(id uint64, limit time.Duration) func(context.Context) error {
	return func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()

		_, err := c.revoke(ctx, id)
		return err
	}
}
