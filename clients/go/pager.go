package quorate

import (
	"context"
	"io"

	"quorate.invalid/quorate/internal/pb"
)

// A pager reads a listing piece by piece. The first response fixes the revision, so the rest can come from any member.
type pager struct {
	client   *Client
	prefix   string
	read     read
	rest     span // the keys that have not been delivered
	count    int  // the keys that have
	evidence *pb.Evidence
	hasMore  bool
}

// A pageFunc receives the next keys of a listing, and returns false to end it.
type pageFunc func([]*pb.KeyValue) bool

func (c *Client) newPager(prefix string, r read) *pager {
	return &pager{client: c, prefix: prefix, read: r, rest: r.listing.spanOf(prefix)}
}

// run returns nil only if the listing is complete, or deliver has ended it.
func (p *pager) run(ctx context.Context, deliver pageFunc) error {
	// A scan needs no round trip for each page, but it has neither a limit nor an order.
	if l := p.read.listing; l.hasLimit || l.isDescending || p.rest.isEmpty() {
		return p.readPages(ctx, deliver)
	}
	return p.scan(ctx, deliver)
}

// readPages continues up to the limit, because a member cuts a page short at its own limits.
func (p *pager) readPages(ctx context.Context, deliver pageFunc) error {
	for {
		page, err := p.readPage(ctx)
		if err != nil {
			return err
		}
		if page.GetMore() && len(page.GetKvs()) == 0 {
			return &Error{Reason: ReasonProtocol, Message: "a member has sent an empty page of a listing that has more keys"}
		}

		p.begin(page.GetHeader(), page.GetEvidence())
		p.advance(page.GetKvs())
		p.hasMore = page.GetMore()

		if !deliver(page.GetKvs()) || !p.hasMore || p.count == p.read.listing.limit {
			return nil
		}
	}
}

func (p *pager) readPage(ctx context.Context) (*pb.RangeResponse, error) {
	r := p.read

	// Members reject an empty range, so another read supplies the revision and the evidence.
	if p.rest.isEmpty() {
		r.isCountOnly = true
		found, err := p.client.get(ctx, firstKeyOf(p.prefix), r)
		return &pb.RangeResponse{Header: found.GetHeader(), Evidence: found.GetEvidence()}, err
	}

	query := &pb.RangeQuery{
		Keys:       p.rest.encode(),
		Revision:   r.revision,
		Descending: r.listing.isDescending,
		KeysOnly:   r.isKeysOnly,
		CountOnly:  r.isCountOnly,
	}
	if r.listing.hasLimit {
		query.Limit = uint64(r.listing.limit - p.count)
	}
	return p.client.query(ctx, r, query)
}

// scan resumes after the last key whenever its stream fails.
func (p *pager) scan(ctx context.Context, deliver pageFunc) error {
	c := p.client
	for failures := 0; !p.rest.isEmpty(); failures++ {
		chunks, err := p.openScan(ctx)
		if err != nil {
			return err
		}
		p.begin(chunks.first.GetHeader(), chunks.first.GetEvidence())
		c.reviewEvidence(p.read.plan, chunks.first.GetEvidence())

		err = p.drain(ctx, chunks, deliver)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return interrupted(ctx, nil)
		}

		failure := chunks.noteEnd(c, err)
		if failure.remedy == giveUp {
			return withOutcome(failure, false)
		}
		c.backoffs.lanes[p.read.plan.lane].wait(ctx, failures, failure.retryAfter)
	}
	return nil
}

func (p *pager) openScan(ctx context.Context) (*stream[*pb.ScanResponse], error) {
	r := p.read
	request := &pb.ScanRequest{Keys: p.rest.encode(), Revision: r.revision, KeysOnly: r.isKeysOnly, Consistency: r.consistency}
	open := func(ctx context.Context, m *member) (func() (*pb.ScanResponse, error), error) {
		chunks, err := pb.NewKvClient(m).Scan(ctx, request)
		if err != nil {
			return nil, err
		}
		return chunks.Recv, nil
	}

	return p.client.call(ctx, r.plan, func(ctx context.Context, m *member) (*stream[*pb.ScanResponse], error) {
		return openStream(ctx, m, open)
	})
}

// drain delivers the keys of a scan. It returns nil only if the member has ended the scan as complete, or deliver has.
func (p *pager) drain(ctx context.Context, chunks *stream[*pb.ScanResponse], deliver pageFunc) (err error) {
	defer chunks.hangUp()
	defer context.AfterFunc(ctx, chunks.hangUp)()

	for chunk := chunks.first; err == nil; chunk, err = chunks.next() {
		p.advance(chunk.GetKvs())
		if !deliver(chunk.GetKvs()) {
			return nil
		}
	}

	if err == io.EOF {
		return nil
	}
	return err
}

// begin keeps the revision and the evidence of the first response.
func (p *pager) begin(header *pb.Header, evidence *pb.Evidence) {
	if p.evidence == nil {
		p.read.revision, p.evidence = uint64(p.read.revisionIn(header)), evidence
	}
}

func (p *pager) advance(kvs []*pb.KeyValue) {
	if len(kvs) > 0 {
		p.count += len(kvs)
		p.rest = p.rest.after(string(kvs[len(kvs)-1].GetKey()), p.read.listing.isDescending)
	}
}
