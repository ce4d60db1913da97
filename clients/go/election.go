package quorate

import (
	"context"

	"quorate.invalid/quorate/internal/pb"
)

// A Leadership is one term as the leader of an election. It is renewed in the background until the leader resigns, or
// loses it.
type Leadership struct {
	*hold
}

// A Leader describes the leader of an election.
type Leader struct {
	Value string // from Campaign or Proclaim, such as an address
	Token int64  // the fencing token

	// OutOfContact means that an observer cannot tell who leads. It is set only with [WithContactReports].
	OutOfContact bool
}

// Campaign waits until the caller leads the election name, and publishes value to its observers. An election is a lock
// with a value, so everything that [Client.Lock] says applies. Call [Leadership.Resign] afterwards.
// [Client.Elect] does both, and campaigns again after a loss.
func (c *Client) Campaign(ctx context.Context, name, value string, options ...LockOption) (*Leadership, error) {
	h, err := c.acquire(ctx, acquisition{name: name, value: value, waits: true, isCampaign: true}, options)
	if err != nil {
		return nil, err
	}
	return &Leadership{h}, nil
}

// Proclaim changes the leader's value without a new election. It fails with [ErrLockLost] if the leadership has ended.
func (l *Leadership) Proclaim(ctx context.Context, value string) error {
	send := func(ctx context.Context, m *member, seq *pb.SessionSeq) (*pb.ProclaimResponse, error) {
		return pb.NewElectionClient(m).Proclaim(ctx, &pb.ProclaimRequest{
			OwnerKey:     []byte(l.guard.Key),
			FencingToken: uint64(l.guard.Token),
			Value:        []byte(value),
			WriteOptions: &pb.WriteOptions{Session: seq},
		})
	}

	_, err := l.lease.client.write(ctx, len(value), send)
	return err
}

// Resign ends the leadership, as [Lock.Unlock] ends a lock.
func (l *Leadership) Resign(ctx context.Context) error {
	return l.release(ctx)
}

// Leader returns the current leader of an election, or [ErrNoLeader].
func (c *Client) Leader(ctx context.Context, name string) (Leader, error) {
	found, _, err := c.leader(ctx, name)
	if err == nil && found.CreateRevision == 0 {
		return Leader{}, ErrNoLeader
	}
	return leaderOf(found), err
}

// leader returns the leader's entry, which is zero if there is none.
func (c *Client) leader(ctx context.Context, name string) (_ KeyValue, revision int64, _ error) {
	request := &pb.LeaderRequest{Name: []byte(name)}
	found, err := c.call(ctx, plan{}, func(ctx context.Context, m *member) (*pb.LeaderResponse, error) {
		return pb.NewElectionClient(m).Leader(ctx, request)
	})
	return keyValueOf(found.GetLeader()), int64(found.GetHeader().GetRevision()), err
}

func leaderOf(entry KeyValue) Leader {
	return Leader{Value: entry.Value, Token: entry.CreateRevision}
}
