package quorate

import (
	"context"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// A PutResponse is the result of [Client.Put].
type PutResponse struct {
	Revision int64 // the revision that the put created
}

// A DeleteResponse is the result of [Client.Delete] or [Client.DeletePrefix].
type DeleteResponse struct {
	Deleted  int64 // the number of keys
	Revision int64 // the revision of the store after the deletion
}

// A Guard identifies one hold of a lock. It can be sent to another process that writes on the holder's behalf.
type Guard struct {
	Key   string // the holder's key in the lock's queue
	Token int64  // the fencing token, which is the revision that created that key
}

// A WriteOption configures a put, a deletion or a transaction.
type WriteOption func(*writeOptions)

type writeOptions struct {
	guards []*pb.Guard
	ttl    *time.Duration
}

// WithGuard applies the write only while a lock is held. Otherwise the write fails with [ErrLockLost]. A write can
// have several guards.
func WithGuard(guard Guard) WriteOption {
	return func(o *writeOptions) {
		o.guards = append(o.guards, &pb.Guard{OwnerKey: []byte(guard.Key), FencingToken: uint64(guard.Token)})
	}
}

// WithTTL makes each key that the write puts expire after this time, unless it is overwritten before.
func WithTTL(ttl time.Duration) WriteOption {
	return func(o *writeOptions) { o.ttl = &ttl }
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

// Put sets a key.
func (c *Client) Put(ctx context.Context, key, value string, options ...WriteOption) (*PutResponse, error) {
	o := collectWriteOptions(options)
	if o.ttl != nil {
		done, err := c.Txn(ctx, Txn{Then: []Op{OpPut(key, value)}}, options...)
		if err != nil {
			return nil, err
		}
		return &PutResponse{Revision: done.Revision}, nil
	}

	done, err := c.write(ctx, len(key)+len(value), func(ctx context.Context, m *member, seq *pb.SessionSeq) (*pb.PutResponse, error) {
		request := &pb.PutRequest{Key: []byte(key), Value: []byte(value), WriteOptions: o.forAttempt(seq)}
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

func (c *Client) delete(ctx context.Context, keys *pb.Keys, o writeOptions) (*DeleteResponse, error) {
	if o.ttl != nil {
		return nil, errInvalid("a deletion cannot have a TTL")
	}

	done, err := c.write(ctx, 0, func(ctx context.Context, m *member, seq *pb.SessionSeq) (*pb.DeleteResponse, error) {
		return pb.NewKvClient(m).Delete(ctx, &pb.DeleteRequest{Keys: keys, WriteOptions: o.forAttempt(seq)})
	})
	if err != nil {
		return nil, err
	}
	return &DeleteResponse{Deleted: int64(done.GetDeleted()), Revision: int64(done.GetHeader().GetRevision())}, nil
}
