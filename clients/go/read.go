package quorate

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// A KeyValue is a key with its value. Both may contain any bytes.
type KeyValue struct {
	Key, Value     string
	CreateRevision int64 // the revision that created the key
	ModRevision    int64 // the revision of its last change
	Version        int64 // the number of puts since it was created
}

// A GetResponse is the result of [Client.Get].
type GetResponse struct {
	KeyValue // zero unless Found is true
	Found    bool
	Revision int64 // the revision of the store that was read
	Evidence Evidence
}

// A ReadOption configures [Client.Get] or [Client.List].
type ReadOption func(*readOptions)

type readOptions struct {
	level       Level
	maxAge      time.Duration
	minRevision int64
	revision    int64
}

// WithLevel reads at the given level.
func WithLevel(level Level) ReadOption {
	return func(o *readOptions) { o.level = level }
}

// WithMaxAge reads at the level [Bounded]: the read sees every write that was acknowledged at least this long ago.
func WithMaxAge(age time.Duration) ReadOption {
	return func(o *readOptions) { o.level, o.maxAge = Bounded, age }
}

// WithMinRevision reads at the level [Session], from a member that has reached this revision. Use it to see a write of
// another client.
func WithMinRevision(revision int64) ReadOption {
	return func(o *readOptions) { o.level, o.minRevision = Session, revision }
}

// WithRevision reads the keys as they were at a past revision. The read fails with [ErrCompacted] if that is too old.
func WithRevision(revision int64) ReadOption {
	return func(o *readOptions) { o.revision = revision }
}

// Get reads a key. A missing key is not an error.
func (c *Client) Get(ctx context.Context, key string, options ...ReadOption) (*GetResponse, error) {
	r, err := c.prepareRead(options)
	if err != nil {
		return nil, err
	}

	found, err := c.get(ctx, key, r)
	if err != nil {
		return nil, err
	}

	result := &GetResponse{Revision: r.revisionIn(found.GetHeader()), Evidence: evidenceOf(found.GetEvidence())}
	if len(found.GetKvs()) > 0 {
		result.KeyValue = keyValueOf(found.GetKvs()[0])
		result.Found = true
	}
	return result, nil
}

func (c *Client) get(ctx context.Context, key string, r read) (*pb.RangeResponse, error) {
	query := &pb.RangeQuery{Keys: oneKey(key), Revision: r.revision, CountOnly: r.isCountOnly}
	request := &pb.RangeRequest{Query: query, Consistency: r.consistency}
	found, err := c.call(ctx, r.plan, func(ctx context.Context, m *member) (*pb.RangeResponse, error) {
		if len(key) > pipelinedBytesMax || isRecent(c.largeValueAt.Load(), largeValueMemory) {
			return pb.NewKvClient(m).Range(ctx, request)
		}

		answer, err := c.viaPipeline(ctx, m, &pb.PipelineCall{Request: &pb.PipelineCall_Range{Range: request}})
		return answer.GetRange(), err
	})

	if kvs := found.GetKvs(); len(kvs) > 0 && len(kvs[0].GetValue()) >= largeValueBytesMin {
		c.largeValueAt.Store(uptime())
	}
	return found, err
}

// A read holds checked options. The zero value is a linearizable read of the newest revision.
type read struct {
	plan        plan
	consistency *pb.Consistency
	revision    uint64
	isCountOnly bool
}

func (c *Client) prepareRead(options []ReadOption) (read, error) {
	o := readOptions{level: Linearizable}
	for _, option := range options {
		option(&o)
	}

	level, ok := levels[o.level]
	switch {
	case !ok:
		return read{}, errInvalid(fmt.Sprintf("there is no level %q", o.level))
	case o.revision < 0 || o.minRevision < 0:
		return read{}, errInvalid("a revision cannot be negative")
	case o.level == Bounded && o.maxAge < time.Millisecond:
		return read{}, errInvalid("a bounded read needs WithMaxAge, with at least a millisecond")
	case o.level != Bounded && o.maxAge != 0, o.level != Session && o.minRevision != 0:
		return read{}, errInvalid("the options of the read choose different levels")
	}

	consistency := &pb.Consistency{Level: level, MaxAgeMs: uint64(o.maxAge.Milliseconds())}
	if o.level == Session {
		consistency.MinRevision = max(uint64(o.minRevision), c.revision.Load())
	}

	r := read{consistency: consistency, revision: uint64(o.revision)}
	if o.level == Bounded || o.level == Session || o.level == Eventual {
		r.plan.lane = localLane
	}
	return r, nil
}

func (r read) revisionIn(header *pb.Header) int64 {
	if r.revision != 0 {
		return int64(r.revision)
	}
	return int64(header.GetRevision())
}

func keyValueOf(kv *pb.KeyValue) KeyValue {
	return KeyValue{
		Key:            string(kv.GetKey()),
		Value:          string(kv.GetValue()),
		CreateRevision: int64(kv.GetCreateRevision()),
		ModRevision:    int64(kv.GetModRevision()),
		Version:        int64(kv.GetVersion()),
	}
}

func oneKey(key string) *pb.Keys {
	return &pb.Keys{Of: &pb.Keys_Key{Key: []byte(key)}}
}

func withPrefix(prefix string) *pb.Keys {
	return &pb.Keys{Of: &pb.Keys_Prefix{Prefix: []byte(prefix)}}
}

// between selects start <= key < end. A nil end means no upper bound.
func between(start, end []byte) *pb.Keys {
	return &pb.Keys{Of: &pb.Keys_Interval_{Interval: &pb.Keys_Interval{Start: start, End: end}}}
}

// restOfPrefix selects the keys with a prefix that follow last.
func restOfPrefix(prefix, last string) *pb.Keys {
	start := []byte(last + "\x00")

	end := []byte(prefix)
	for bytes.HasSuffix(end, []byte{0xff}) {
		end = end[:len(end)-1]
	}
	if len(end) == 0 {
		return between(start, nil)
	}

	end[len(end)-1]++
	return between(start, end)
}
