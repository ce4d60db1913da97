package quorate

import (
	"context"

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
	request := &pb.Txn{ThenOps: encodeOps(txn.Then), ElseOps: encodeOps(txn.Else)}
	for _, condition := range txn.If {
		if condition.compare == nil {
			return nil, errInvalid("a comparison is empty, or has a negative number")
		}
		request.Compares = append(request.Compares, condition.compare)
	}

	o := collectWriteOptions(options)
	commit := c.commit
	if o.ttl != nil {
		commit = c.commitWithTTL
	}

	done, err := commit(ctx, request, o)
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

func (c *Client) commit(ctx context.Context, txn *pb.Txn, o writeOptions) (*pb.TxnResponse, error) {
	return c.write(ctx, proto.Size(txn), func(ctx context.Context, m *member, seq *pb.SessionSeq) (*pb.TxnResponse, error) {
		return pb.NewKvClient(m).Txn(ctx, &pb.TxnRequest{Txn: txn, WriteOptions: o.forAttempt(seq)})
	})
}

func encodeOps(ops []Op) []*pb.Op {
	encoded := make([]*pb.Op, len(ops))
	for i, op := range ops {
		switch op.kind {
		case opGet:
			encoded[i] = &pb.Op{Op: &pb.Op_Range{Range: &pb.RangeQuery{Keys: oneKey(op.key)}}}
		case opPut:
			encoded[i] = &pb.Op{Op: &pb.Op_Put{Put: &pb.PutRequest{Key: []byte(op.key), Value: []byte(op.value)}}}
		case opDelete:
			encoded[i] = &pb.Op{Op: &pb.Op_Delete{Delete: &pb.DeleteRequest{Keys: oneKey(op.key)}}}
		}
	}
	return encoded
}
