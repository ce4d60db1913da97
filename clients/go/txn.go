package quorate

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"quorate.invalid/quorate/internal/pb"
)

// A Txn runs Then if all comparisons in If are true, and Else otherwise, at a single revision.
type Txn struct {
	If         []Cmp
	Then, Else []Op
}

// A TxnResponse is the result of [Client.Txn].
type TxnResponse struct {
	Succeeded bool       // whether Then has run
	Results   []OpResult // one for each operation that has run
	Revision  int64      // the revision of the store after the transaction
}

// An OpResult is the result of an [Op].
type OpResult struct {
	KeyValue      // what OpGet has read
	Found    bool // whether the key of OpGet or OpDelete existed
}

// An Op is an operation in a [Txn].
type Op struct {
	kind       opKind
	key, value string
	lifetime   lifetime
}

type opKind int

const (
	opGet opKind = iota
	opPut
	opDelete
)

// OpGet reads a key. It sees the transaction's earlier writes.
func OpGet(key string) Op {
	return Op{kind: opGet, key: key}
}

// OpPut sets a key.
func OpPut(key, value string) Op {
	return Op{kind: opPut, key: key, value: value}
}

// WithTTL returns a put whose key expires after this time, whatever the options of the transaction say.
func (op Op) WithTTL(ttl time.Duration) Op {
	op.lifetime.ttl, op.lifetime.hasTTL = ttl, true
	return op
}

// WithLease returns a put whose key is attached to a lease, whatever the options of the transaction say. With 0, the key is
// permanent. To keep a key's TTL, pass the [KeyValue.Lease] that you have read.
func (op Op) WithLease(id uint64) Op {
	op.lifetime.lease, op.lifetime.hasLease = id, true
	return op
}

// OpDelete deletes a key.
func OpDelete(key string) Op {
	return Op{kind: opDelete, key: key}
}

// A Cmp is a condition of a [Txn], such as Value("state").Equal("open").
type Cmp struct {
	compare *pb.Compare
}

// A Field is a property of a key that a transaction can compare.
type Field[T any] struct {
	key       string
	setTarget func(*pb.Compare, T)
}

// Value is the value of a key. Every comparison of a missing key's value is false.
func Value(key string) Field[string] {
	return Field[string]{key, func(c *pb.Compare, value string) {
		c.Target = &pb.Compare_Value{Value: []byte(value)}
	}}
}

// Version is the number of puts since a key was created, or 0 if it is missing.
func Version(key string) Field[int64] {
	return Field[int64]{key, func(c *pb.Compare, version int64) {
		c.Target = &pb.Compare_Version{Version: uint64(version)}
	}}
}

// CreateRevision is the revision that created a key, or 0 if it is missing.
func CreateRevision(key string) Field[int64] {
	return Field[int64]{key, func(c *pb.Compare, revision int64) {
		c.Target = &pb.Compare_CreateRevision{CreateRevision: uint64(revision)}
	}}
}

// ModRevision is the revision of a key's last change, or 0 if it is missing.
func ModRevision(key string) Field[int64] {
	return Field[int64]{key, func(c *pb.Compare, revision int64) {
		c.Target = &pb.Compare_ModRevision{ModRevision: uint64(revision)}
	}}
}

// Equal is true if the field equals target.
func (f Field[T]) Equal(target T) Cmp { return f.compare(pb.Compare_EQUAL, target) }

// NotEqual is true if the field differs from target.
func (f Field[T]) NotEqual(target T) Cmp { return f.compare(pb.Compare_NOT_EQUAL, target) }

// Less is true if the field is less than target.
func (f Field[T]) Less(target T) Cmp { return f.compare(pb.Compare_LESS, target) }

// Greater is true if the field is greater than target.
func (f Field[T]) Greater(target T) Cmp { return f.compare(pb.Compare_GREATER, target) }

func (f Field[T]) compare(operator pb.Compare_Operator, target T) Cmp {
	// The protocol's numbers are unsigned. Txn rejects the empty comparison.
	if number, ok := any(target).(int64); ok && number < 0 {
		return Cmp{}
	}

	compare := &pb.Compare{Keys: oneKey(f.key), Operator: operator}
	f.setTarget(compare, target)
	return Cmp{compare}
}

// Txn runs a transaction. A false comparison is not an error: check [TxnResponse.Succeeded].
//
// One response carries about 3 MiB of values, and Txn reads the rest from the history. If that fails after the
// transaction has written, the error matches [ErrUnknownOutcome].
func (c *Client) Txn(ctx context.Context, txn Txn, options ...WriteOption) (*TxnResponse, error) {
	return c.txn(ctx, txn, collectWriteOptions(options))
}

func (c *Client) txn(ctx context.Context, txn Txn, o writeOptions) (*TxnResponse, error) {
	request, expiring, err := txn.encode(o.lifetime)
	if err != nil {
		return nil, err
	}

	var done *pb.TxnResponse
	switch {
	case len(expiring) > 0:
		done, err = c.commitWithTTL(ctx, request, expiring, o)
	case isReadOnly(request) && len(o.guards) == 0:
		done, err = c.readTxn(ctx, request)
	default:
		done, err = c.commit(ctx, request, o)
	}
	if err != nil {
		return nil, err
	}

	succeeded, branch := done.GetResult().GetSucceeded(), txn.Else
	if succeeded {
		branch = txn.Then
	}
	results, err := c.resultsOf(ctx, branch, done)
	if err != nil {
		return nil, err
	}
	return &TxnResponse{Succeeded: succeeded, Results: results, Revision: int64(done.GetHeader().GetRevision())}, nil
}

func isReadOnly(txn *pb.Txn) bool {
	mayWrite := func(op *pb.Op) bool { return op.GetRange() == nil }
	return !slices.ContainsFunc(txn.ThenOps, mayWrite) && !slices.ContainsFunc(txn.ElseOps, mayWrite)
}

// readTxn makes a transaction as a linearizable read. In the session, its response would take the room of the writes.
func (c *Client) readTxn(ctx context.Context, txn *pb.Txn) (*pb.TxnResponse, error) {
	return c.call(ctx, plan{}, func(ctx context.Context, m *member) (*pb.TxnResponse, error) {
		return pb.NewKvClient(m).Txn(ctx, &pb.TxnRequest{Txn: txn})
	})
}

func (c *Client) commit(ctx context.Context, txn *pb.Txn, o writeOptions) (*pb.TxnResponse, error) {
	// A transaction that reads can have a large response, which would delay the other writes of a pipeline.
	isRead := func(op *pb.Op) bool { return op.GetRange() != nil }
	reads := slices.ContainsFunc(txn.ThenOps, isRead) || slices.ContainsFunc(txn.ElseOps, isRead)

	return c.write(ctx, proto.Size(txn), func(ctx context.Context, m *member, seq *pb.SessionSeq) (*pb.TxnResponse, error) {
		request := &pb.TxnRequest{Txn: txn, WriteOptions: o.forAttempt(seq)}
		if reads || !c.mayPipeline(request) {
			return pb.NewKvClient(m).Txn(ctx, request)
		}

		// The pipeline may still encode the request after this attempt has ended, when the caller may change txn.
		answer, err := c.viaPipeline(ctx, m, &pb.PipelineCall{Request: &pb.PipelineCall_Txn{Txn: proto.CloneOf(request)}})
		return answer.GetTxn(), err
	})
}

// encode also returns the puts that still need a lease for their TTL. fallback applies to puts without a lifetime.
func (t Txn) encode(fallback lifetime) (_ *pb.Txn, expiring []expiringPut, _ error) {
	if err := fallback.check(); err != nil {
		return nil, nil, err
	}

	var compares []*pb.Compare
	for _, condition := range t.If {
		if condition.compare == nil {
			return nil, nil, errInvalid("a comparison is empty, or has a negative number")
		}
		compares = append(compares, condition.compare)
	}

	var ops []*pb.Op
	for index, op := range slices.Concat(t.Then, t.Else) {
		if op.kind != opPut && op.lifetime != (lifetime{}) {
			return nil, nil, errInvalid("only a put can have a TTL or a lease")
		}
		if err := op.lifetime.check(); err != nil {
			return nil, nil, err
		}

		op.lifetime = cmp.Or(op.lifetime, fallback)
		ops = append(ops, op.encode())
		if op.kind == opPut && op.lifetime.hasTTL {
			expiring = append(expiring, expiringPut{put: ops[index].GetPut(), ttl: op.lifetime.ttl, isInThen: index < len(t.Then)})
		}
	}
	return &pb.Txn{Compares: compares, ThenOps: ops[:len(t.Then)], ElseOps: ops[len(t.Then):]}, expiring, nil
}

func (op Op) encode() *pb.Op {
	switch op.kind {
	case opPut:
		return &pb.Op{Op: &pb.Op_Put{Put: &pb.PutRequest{Key: []byte(op.key), Value: []byte(op.value), Lease: op.lifetime.lease}}}
	case opDelete:
		return &pb.Op{Op: &pb.Op_Delete{Delete: &pb.DeleteRequest{Keys: oneKey(op.key)}}}
	}
	return &pb.Op{Op: &pb.Op_Range{Range: &pb.RangeQuery{Keys: oneKey(op.key)}}}
}
