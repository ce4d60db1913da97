package quorate

import (
	"context"
	"slices"

	"quorate.invalid/quorate/internal/pb"
)

// A KeyValue is a key with its value. Both may contain any bytes.
type KeyValue struct {
	Key, Value     string
	CreateRevision int64  // the revision that created the key
	ModRevision    int64  // the revision of its last change
	Version        int64  // the number of puts since it was created
	Lease          uint64 // the lease with which the key is deleted, or 0; a key with a TTL has one too
}

// A GetResponse is the result of [Client.Get].
type GetResponse struct {
	KeyValue // zero unless Found is true
	Found    bool
	Revision int64 // the revision of the store that was read
	Evidence Evidence
}

// Get reads a key. A missing key is not an error.
func (c *Client) Get(ctx context.Context, key string, options ...ReadOption) (*GetResponse, error) {
	r, err := c.prepareRead(ctx, options)
	if err != nil {
		return nil, err
	}
	if r.listing != (listing{}) {
		return nil, errInvalid("a get cannot have a limit, a range or an order: use List")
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
	return c.query(ctx, r, &pb.RangeQuery{Keys: oneKey(key), Revision: r.revision, KeysOnly: r.isKeysOnly, CountOnly: r.isCountOnly})
}

// query reads one key, or one page of a range.
func (c *Client) query(ctx context.Context, r read, query *pb.RangeQuery) (*pb.RangeResponse, error) {
	request := &pb.RangeRequest{Query: query, Consistency: r.consistency}
	isShort := query.Keys.GetKey() != nil || query.CountOnly || query.Limit > 0 && query.Limit <= pipelinedKeysMax

	found, err := c.call(ctx, r.plan, func(ctx context.Context, m *member) (*pb.RangeResponse, error) {
		if !isShort || !c.mayPipeline(request) || isRecent(c.largeValueAt.Load(), largeValueMemory) {
			return pb.NewKvClient(m).Range(ctx, request)
		}

		answer, err := c.viaPipeline(ctx, m, &pb.PipelineCall{Request: &pb.PipelineCall_Range{Range: request}})
		return answer.GetRange(), err
	})

	c.reviewEvidence(r.plan, found.GetEvidence())

	isLarge := func(kv *pb.KeyValue) bool { return len(kv.GetValue()) >= largeValueBytesMin }
	if isShort && slices.ContainsFunc(found.GetKvs(), isLarge) {
		c.largeValueAt.Store(uptime())
	}
	return found, err
}

func keyValueOf(kv *pb.KeyValue) KeyValue {
	return KeyValue{
		Key:            string(kv.GetKey()),
		Value:          string(kv.GetValue()),
		CreateRevision: int64(kv.GetCreateRevision()),
		ModRevision:    int64(kv.GetModRevision()),
		Version:        int64(kv.GetVersion()),
		Lease:          kv.GetLease(),
	}
}
