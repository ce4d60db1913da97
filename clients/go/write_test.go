package quorate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate.invalid/quorate/internal/pb"
)

func TestTransactions(t *testing.T) {
	ctx, client, key := begin(t)
	revision := must(client.Put(ctx, key, "b")).Revision

	for want, conditions := range map[bool][]Cmp{
		true:  {Value(key).Equal("b"), Value(key).Less("c"), Version(key).Greater(0), ModRevision(key).Equal(revision)},
		false: {Value(key).NotEqual("b"), Value(key + "missing").NotEqual("b"), CreateRevision(key).Equal(0)},
	} {
		for _, condition := range conditions {
			equal(t, must(client.Txn(ctx, Txn{If: []Cmp{condition}})).Succeeded, want)
		}
	}

	done := must(client.Txn(ctx, Txn{
		If:   []Cmp{Version(key).Equal(0)},
		Else: []Op{OpPut(key+"2", "c"), OpGet(key + "2"), OpDelete(key), OpGet(key)},
	}))
	written := KeyValue{Key: key + "2", Value: "c", CreateRevision: done.Revision, ModRevision: done.Revision, Version: 1}
	equal(t, done.Results, []OpResult{{}, {KeyValue: written, Found: true}, {Found: true}, {}})
	equal(t, must(client.DeletePrefix(ctx, key)).Deleted, 1)
}

func TestATransactionReadsMoreThanOneResponseCarries(t *testing.T) {
	ctx, client, key := begin(t)
	large := strings.Repeat("x", 100_000)
	must(client.Put(ctx, key, large))
	get := OpGet(key)

	done := must(client.Txn(ctx, Txn{Then: append(slices.Repeat([]Op{get}, 33), OpGet(key+"missing"), OpPut(key, large+"y"), get)}))
	var lengths []int
	for _, result := range done.Results {
		equal(t, result.Found, result.Value != "")
		lengths = append(lengths, len(result.Value))
	}
	equal(t, lengths, append(slices.Repeat([]int{len(large)}, 33), 0, 0, len(large)+1))
}

func TestAValueThatCannotBeReadAgainDoesNotHideTheWrite(t *testing.T) {
	ctx, client, key := begin(t)
	cut := &pb.TxnResponse{
		Header: &pb.Header{Revision: 1 << 40},
		Result: &pb.TxnResult{Results: []*pb.OpResult{{Result: &pb.OpResult_Range{Range: &pb.RangeResult{More: true}}}}},
	}

	hasReason(t, errorOf(client.resultsOf(ctx, []Op{OpGet(key)}, cut)), "future_revision")
	is(t, errorOf(client.resultsOf(ctx, []Op{OpGet(key), OpPut(key+"2", "")}, cut)), ErrUnknownOutcome)
}

func TestBadWritesAreRejected(t *testing.T) {
	ctx, client, key := begin(t)
	for _, err := range []error{
		errorOf(client.Put(ctx, "", "")),
		errorOf(client.Put(ctx, key, "", WithTTL(0))),
		errorOf(client.Put(ctx, key, "", WithTTL(-time.Second))),
		errorOf(client.Put(ctx, key, "", WithGuard(Guard{}))),
		errorOf(client.Delete(ctx, key, WithTTL(time.Second))),
		errorOf(client.DeletePrefix(ctx, "")),
		errorOf(client.Txn(ctx, Txn{If: []Cmp{{}}})),
		errorOf(client.Txn(ctx, Txn{If: []Cmp{Version(key).Greater(-1)}})),
	} {
		hasReason(t, err, "invalid")
	}
	hasReason(t, errorOf(client.Put(ctx, key, strings.Repeat("x", 8<<20))), "too_large")
}

func TestAWriteWhoseResponseIsLostIsAppliedOnce(t *testing.T) {
	ctx, direct, key := begin(t)
	client, proxies := connectByProxies(t, shared.Endpoints...)
	must(client.Put(ctx, key, "0"))

	proxies[preferred(t, client)].HoldResponsesAfter(0)
	swap := Txn{If: []Cmp{Value(key).Equal("0")}, Then: []Op{OpPut(key, "1")}}
	equal(t, must(client.Txn(ctx, swap)).Succeeded, true)
	equal(t, must(direct.Get(ctx, key)).Version, 2)
}

func TestARejectionIsDefiniteOnceAllAttemptsHaveIt(t *testing.T) {
	t.Parallel()
	invalid := must(status.New(codes.InvalidArgument, "").WithDetails(&pb.ErrorDetail{Reason: pb.Reason_INVALID})).Err()

	// The first attempt gets its response after the hedge. Its member answers probes, so the client keeps waiting for it.
	var attempts atomic.Int64
	isHedged := make(chan struct{})
	slow := troubledMember{respond: func(ctx context.Context) error {
		if attempts.Add(1) > 1 {
			close(isHedged)
			return invalid
		}
		select {
		case <-isHedged:
		case <-ctx.Done():
		}
		time.Sleep(100 * time.Millisecond)
		return invalid
	}}
	client := connect(t, slow.start(t), slow.start(t))

	_, err := client.call(within(t, patience), plan{isWrite: true}, func(ctx context.Context, m *member) (*pb.LeaderResponse, error) {
		return pb.NewElectionClient(m).Leader(ctx, &pb.LeaderRequest{})
	})
	hasReason(t, err, "invalid")
}

func TestAnOutcomeIsUnknownOnlyIfTheWriteWasSent(t *testing.T) {
	ctx, direct, key := begin(t)
	client, proxies := connectByProxies(t, shared.Endpoints[0])
	must(client.Put(ctx, key, "0"))

	// Later attempts are refused, which must not make the outcome definite.
	proxies[0].HoldResponsesAfter(0)
	writing, cancel := context.WithCancel(ctx)
	put := inBackground(func() (*PutResponse, error) { return client.Put(writing, key, "1") })
	eventually(t, "the write is applied", func() bool { return must(direct.Get(ctx, key)).Value == "1" })
	proxies[0].Close()
	eventually(t, "a retry is refused", func() bool {
		failure := client.members.all()[0].failure.Load()
		return failure != nil && strings.Contains(failure.Message, "refused")
	})
	cancel()
	is(t, errorOf(put()), ErrUnknownOutcome, context.Canceled)

	_, err := client.Put(within(t, 300*time.Millisecond), key, "2")
	is(t, err, context.DeadlineExceeded)
	is(t, errorOf(direct.Put(writing, key, "3")), context.Canceled)
	equal(t, must(direct.Get(ctx, key)).Value, "1")
}

func TestAnExpiredSessionIsReplacedUnlessTheWriteMayHaveBeenApplied(t *testing.T) {
	ctx, direct, key := begin(t)
	client, proxies := connectByProxies(t, shared.Endpoints[0])
	must(client.Put(ctx, key, "0"))

	must(direct.revoke(ctx, client.session.peek().id))
	must(client.Put(ctx, key, "1"))

	proxies[0].HoldResponsesAfter(0)
	put := inBackground(func() (*PutResponse, error) { return client.Put(ctx, key, "2") })
	eventually(t, "the write is applied", func() bool { return must(direct.Get(ctx, key)).Value == "2" })
	must(direct.revoke(ctx, client.session.peek().id))
	proxies[0].Disconnect()

	is(t, errorOf(put()), ErrUnknownOutcome)
	equal(t, must(direct.Get(ctx, key)).Version, 3)
}

func TestMoreWritesAtOnceThanASessionStores(t *testing.T) {
	// On the shared cluster, this burst would delay the calls of all other tests.
	t.Parallel()
	client := connect(t, startCluster(t).Endpoints...)
	ctx, key := within(t, testTime), "key"

	var writers sync.WaitGroup
	for range 1100 {
		writers.Go(func() { must(client.Put(ctx, key, "")) })
	}
	writers.Wait()
	equal(t, must(client.Get(ctx, key)).Version, 1100)
}

func TestAWriteThatMayHaveBeenAppliedNeverGetsAnotherNumber(t *testing.T) {
	ctx, _, key := begin(t)
	client := connect(t, shared.Endpoints[0])
	must(client.Put(ctx, key, ""))

	var numbers []uint64
	_, err := client.write(ctx, 0, func(_ context.Context, _ *member, seq *pb.SessionSeq) (*pb.PutResponse, error) {
		if numbers = append(numbers, seq.Seq); len(numbers) == 1 {
			return nil, errors.New("the connection broke")
		}
		limit := &pb.ErrorDetail_Limit{Name: "bytes of unacknowledged responses of a session"}
		return nil, fromDetail(&pb.ErrorDetail{Reason: pb.Reason_OVERLOADED, Limit: limit}, "")
	})
	is(t, err, ErrUnknownOutcome)
	equal(t, len(numbers) > 2, true)
	equal(t, slices.Compact(numbers), []uint64{3})
}

func TestATransactionThatIsTooLongFailsBeforeItsLeasesAreGranted(t *testing.T) {
	ctx, client, key := begin(t)
	txn := Txn{Then: slices.Repeat([]Op{OpPut(key, "")}, 129)}

	hasReason(t, errorOf(client.Txn(ctx, txn, WithTTL(time.Hour))), "too_large")
	equal(t, client.session.peek(), nil)
}

func TestKeysExpire(t *testing.T) {
	ctx, client, key := begin(t)

	// A write starts over if a lease expires between its grant and the commit, so the TTL must outlast a few slow writes.
	ttl := WithTTL(5 * time.Second)
	must(client.Put(ctx, key+"1", "", ttl))
	must(client.Txn(ctx, Txn{Then: []Op{OpPut(key+"2", ""), OpPut(key+"3", "")}}, ttl))

	eventually(t, "the keys have expired", func() bool { return len(must(client.List(ctx, key)).KVs) == 0 })
}

func TestTTLsLeaveNoLeaseBehind(t *testing.T) {
	ctx, client, key := begin(t)
	ttl := 100*day + time.Duration(prefixes.Add(1))*time.Hour

	// The first lease is vacated, the third is for a branch that does not run, and the fourth for a rejected write.
	must(client.Put(ctx, key, "1", WithTTL(ttl)))
	must(client.Txn(ctx, Txn{Then: []Op{OpPut(key, "2")}, Else: []Op{OpPut(key, "3")}}, WithTTL(ttl)))
	is(t, errorOf(client.Put(ctx, key, "4", WithTTL(ttl), WithGuard(Guard{Key: "gone/1", Token: 1}))), ErrLockLost)

	eventually(t, "one lease is left", func() bool {
		listed := must(client.call(ctx, plan{}, func(ctx context.Context, m *member) (*pb.LeaseListResponse, error) {
			return pb.NewLeaseClient(m).List(ctx, &pb.LeaseListRequest{})
		}))

		count := 0
		for _, lease := range listed.Leases {
			if milliseconds(lease.TtlMs) == ttl {
				count++
			}
		}
		return count == 1
	})
	equal(t, must(client.Get(ctx, key)).Value, "2")
}

// crates/types/src/ttl_lease.rs tests the same id.
func TestTheIDOfALeaseHasTheClustersFormat(t *testing.T) {
	equal(t, fmt.Sprintf("%x", ttlLeaseID([]byte("key"), 30*day, 7<<44)), "3c54548500007")
}

func TestAWaitingWriteDoesNotBorrowTheUnknownOutcomeOfAnother(t *testing.T) {
	t.Parallel()
	client, proxies := connectByProxies(t, shared.Endpoints[0])
	proxies[0].Silence()
	client.members.all()[0].noteFailure(&Error{Reason: "unknown_outcome", MaybeApplied: true})

	// This write gives up while it waits for the session.
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	hasReason(t, errorOf(client.Put(ctx, "key", "1")), "connection")
}
