package quorate

import (
	"context"
	"io"

	"quorate.invalid/quorate/internal/pb"
)

// A ListResponse is the result of [Client.List].
type ListResponse struct {
	KVs      []KeyValue // ordered by key
	Revision int64      // the revision of the store that was read
	Evidence Evidence
}

// List reads all keys that begin with prefix, however many there are, at a single revision.
func (c *Client) List(ctx context.Context, prefix string, options ...ReadOption) (*ListResponse, error) {
	r, err := c.prepareRead(options)
	if err != nil {
		return nil, err
	}

	var result ListResponse
	for failures := 0; ; failures++ {
		scan := &pb.ScanRequest{Keys: withPrefix(prefix), Revision: r.revision, Consistency: r.consistency}
		if count := len(result.KVs); count > 0 {
			scan.Keys = restOfPrefix(prefix, result.KVs[count-1].Key)
			scan.Revision = uint64(result.Revision)
		}

		chunks, err := c.openScan(ctx, r.plan, scan)
		if err != nil {
			return nil, err
		}
		if len(result.KVs) == 0 {
			result.Revision = r.revisionIn(chunks.first.GetHeader())
			result.Evidence = evidenceOf(chunks.first.GetEvidence())
		}

		err = result.collect(ctx, chunks)
		if err == nil {
			return &result, nil
		}
		if ctx.Err() != nil {
			return nil, interrupted(ctx, nil)
		}

		failure := chunks.noteEnd(c, err)
		if failure.remedy == giveUp {
			return nil, withOutcome(failure, false)
		}
		c.backoffs.lanes[r.plan.lane].wait(ctx, failures, failure.retryAfter)
	}
}

func (c *Client) openScan(ctx context.Context, p plan, scan *pb.ScanRequest) (*stream[*pb.ScanResponse], error) {
	open := func(ctx context.Context, m *member) (func() (*pb.ScanResponse, error), error) {
		chunks, err := pb.NewKvClient(m).Scan(ctx, scan)
		if err != nil {
			return nil, err
		}
		return chunks.Recv, nil
	}

	return c.call(ctx, p, func(ctx context.Context, m *member) (*stream[*pb.ScanResponse], error) {
		return openStream(ctx, m, open)
	})
}

// collect appends the keys of a scan. It returns nil only if the member has ended the scan as complete.
func (r *ListResponse) collect(ctx context.Context, chunks *stream[*pb.ScanResponse]) (err error) {
	defer chunks.hangUp()
	defer context.AfterFunc(ctx, chunks.hangUp)()

	for chunk := chunks.first; err == nil; chunk, err = chunks.next() {
		for _, kv := range chunk.GetKvs() {
			r.KVs = append(r.KVs, keyValueOf(kv))
		}
	}

	if err == io.EOF {
		return nil
	}
	return err
}
