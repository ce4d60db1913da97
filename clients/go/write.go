package quorate

import (
	"context"
	"fmt"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// A PutResponse is the result of [Client.Put].
type PutResponse struct {
	Revision int64 // the revision that the put created
}

// A DeleteResponse is the result of [Client.Delete], [Client.DeletePrefix] or [Client.DeleteRange].
type DeleteResponse struct {
	Deleted  int64 // the number of keys
	Revision int64 // the revision of the store after the deletion
}

// A Guard identifies one hold of a lock. It can be sent to another process that writes on the holder's behalf.
type Guard struct {
	Key   string // the holder's key in the lock's queue
	Token int64  // the fencing token, which is the revision that created that key
}

// A WriteOption configures a put, a deletion, an update or a transaction.
type WriteOption func(*writeOptions)

type writeOptions struct {
	guards   []*pb.Guard
	lifetime lifetime
}

// A lifetime says when the key of a put is deleted. The zero value leaves that to the call's default.
type lifetime struct {
	ttl              time.Duration
	lease            uint64
	hasTTL, hasLease bool
}

func (l lifetime) check() error {
	if l.hasTTL && l.hasLease {
		return errInvalid("a put cannot have both a TTL and a lease")
	}
	return nil
}

// WithGuard applies the write only while a lock is held. Otherwise the write fails with [ErrLockLost]. A write can
// have several guards.
func WithGuard(guard Guard) WriteOption {
	return func(o *writeOptions) {
		o.guards = append(o.guards, &pb.Guard{OwnerKey: []byte(guard.Key), FencingToken: uint64(guard.Token)})
	}
}

// WithTTL makes each key that the write puts expire after this time, unless it is overwritten before. For a single put of
// a transaction, use [Op.WithTTL].
func WithTTL(ttl time.Duration) WriteOption {
	return func(o *writeOptions) { o.lifetime.ttl, o.lifetime.hasTTL = ttl, true }
}

// WithLease attaches each key that the write puts to a lease, such as [KeptLease.ID], so that it is deleted when the lease
// ends. If that has happened already, the write fails with [ErrLeaseLost]. With 0, the keys are permanent. For a single put
// of a transaction, use [Op.WithLease].
func WithLease(id uint64) WriteOption {
	return func(o *writeOptions) { o.lifetime.lease, o.lifetime.hasLease = id, true }
}

func collectWriteOptions(options []WriteOption) (o writeOptions) {
	for _, option := range options {
		option(&o)
	}
	return o
}

func (o writeOptions) forAttempt(seq *pb.SessionSeq) *pb.WriteOptions {
	return &pb.WriteOptions{Session: seq, Guards: o.guards}
}

// Put sets a key. It replaces the key's TTL or lease too, so without an option the key becomes permanent.
func (c *Client) Put(ctx context.Context, key, value string, options ...WriteOption) (*PutResponse, error) {
	o := collectWriteOptions(options)
	if o.lifetime.hasTTL {
		done, err := c.txn(ctx, Txn{Then: []Op{OpPut(key, value)}}, o)
		if err != nil {
			return nil, err
		}
		return &PutResponse{Revision: done.Revision}, nil
	}

	done, err := c.write(ctx, len(key)+len(value), func(ctx context.Context, m *member, seq *pb.SessionSeq) (*pb.PutResponse, error) {
		request := &pb.PutRequest{Key: []byte(key), Value: []byte(value), Lease: o.lifetime.lease, WriteOptions: o.forAttempt(seq)}
		if !c.mayPipeline(request) {
			return pb.NewKvClient(m).Put(ctx, request)
		}

		answer, err := c.viaPipeline(ctx, m, &pb.PipelineCall{Request: &pb.PipelineCall_Put{Put: request}})
		return answer.GetPut(), err
	})
	if err != nil {
		return nil, err
	}
	return &PutResponse{Revision: int64(done.GetHeader().GetRevision())}, nil
}

// Delete deletes a key. A missing key is not an error.
func (c *Client) Delete(ctx context.Context, key string, options ...WriteOption) (*DeleteResponse, error) {
	return c.delete(ctx, oneKey(key), collectWriteOptions(options))
}

// DeletePrefix deletes all keys that begin with prefix, which must not be empty.
func (c *Client) DeletePrefix(ctx context.Context, prefix string, options ...WriteOption) (*DeleteResponse, error) {
	if prefix == "" {
		return nil, errInvalid("an empty prefix would delete every key")
	}
	return c.delete(ctx, withPrefix(prefix), collectWriteOptions(options))
}

// DeleteRange deletes the keys with start <= key < end. Neither bound may be empty, and start must sort before end.
func (c *Client) DeleteRange(ctx context.Context, start, end string, options ...WriteOption) (*DeleteResponse, error) {
	// An empty bound is more likely an unset variable than a wish to delete half of the store.
	if start == "" || end <= start {
		return nil, errInvalid(fmt.Sprintf("cannot delete from %q to %q: give a start, and an end that sorts after it", start, end))
	}
	return c.delete(ctx, span{start, end}.encode(), collectWriteOptions(options))
}

func (c *Client) delete(ctx context.Context, keys *pb.Keys, o writeOptions) (*DeleteResponse, error) {
	if o.lifetime != (lifetime{}) {
		return nil, errInvalid("a deletion cannot have a TTL or a lease")
	}

	done, err := c.write(ctx, 0, func(ctx context.Context, m *member, seq *pb.SessionSeq) (*pb.DeleteResponse, error) {
		request := &pb.DeleteRequest{Keys: keys, WriteOptions: o.forAttempt(seq)}
		if !c.mayPipeline(request) {
			return pb.NewKvClient(m).Delete(ctx, request)
		}

		answer, err := c.viaPipeline(ctx, m, &pb.PipelineCall{Request: &pb.PipelineCall_Delete{Delete: request}})
		return answer.GetDelete(), err
	})
	if err != nil {
		return nil, err
	}
	return &DeleteResponse{Deleted: int64(done.GetDeleted()), Revision: int64(done.GetHeader().GetRevision())}, nil
}
