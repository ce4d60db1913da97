package quorate

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// startWithDocument starts members whose sessions can store ten copies of the document. It returns two clients.
func startWithDocument(t *testing.T) (context.Context, [2]*Client) {
	t.Parallel()
	cluster := startCluster(t, "QUORATE_INDEX_BYTES_MAX=8MiB", "QUORATE_ELECTION_TIMEOUT_MAX=3s")
	clients := [2]*Client{connect(t, cluster.Endpoints...), connect(t, cluster.Endpoints...)}

	ctx := within(t, testTime)
	must(clients[0].Put(ctx, "document", strings.Repeat("v", 400_000)))
	return ctx, clients
}

// countAndRead counts itself in a key's version, and gets this many copies of the document.
func countAndRead(ctx context.Context, client *Client, copies int) error {
	return errorOf(client.Txn(ctx, Txn{Then: append(slices.Repeat([]Op{OpGet("document")}, copies), OpPut("count", ""))}))
}

func TestAnIdleClientFreesItsLargeResponseAndKeepsItsSession(t *testing.T) {
	ctx, clients := startWithDocument(t)
	s := clients[0].session.peek()

	// Each response leaves no room for the next.
	for _, client := range []*Client{clients[0], clients[1], clients[0]} {
		equal(t, countAndRead(ctx, client, 6), nil)
	}
	equal(t, must(clients[0].Get(ctx, "count")).Version, 3)

	// Closing the idle session would have made room too, but only much later.
	equal(t, clients[0].session.peek().id, s.id)
}

func TestABurstThatExceedsTheMemoryFinishesAndCountsOnce(t *testing.T) {
	ctx, clients := startWithDocument(t)

	var writers sync.WaitGroup
	errs := make([]error, 24)
	for index := range errs {
		writers.Go(func() { errs[index] = countAndRead(ctx, clients[index%2], 1) })
	}
	writers.Wait()

	equal(t, errs, make([]error, len(errs)))
	equal(t, must(clients[0].Get(ctx, "count")).Version, 24)
}

func TestASessionIsNotClosedDuringAWrite(t *testing.T) {
	ctx, client, key := begin(t)
	must(client.Put(ctx, key, ""))
	s := client.session.peek()
	closes := func() bool {
		_, next := s.oldestAndNext()
		_, isClosed := s.closeIfIdleSince(next)
		return isClosed
	}

	s.slots <- struct{}{}
	number, _ := s.begin()
	equal(t, closes(), false)
	s.finish(number)
	equal(t, closes(), true)

	// The client still has the closed session, as has a write that was just about to take a number.
	must(client.Put(ctx, key, ""))
	equal(t, client.session.peek() == s, false)
	equal(t, must(client.Get(ctx, key)).Version, 2)
}

func TestAnIdleSessionIsClosedInTheCluster(t *testing.T) {
	ctx, client, key := begin(t)
	must(client.Put(ctx, key, ""))
	s := client.session.peek()

	client.closeWhenIdle(s, client.keepLease(ctx, s.id, sessionTTL, time.Now(), ErrLeaseLost), time.Millisecond)

	_, err := client.call(ctx, plan{}, func(ctx context.Context, m *member) (*pb.TxnResponse, error) {
		options := &pb.WriteOptions{Session: &pb.SessionSeq{SessionId: s.id, Seq: 99}}
		return pb.NewKvClient(m).Txn(ctx, &pb.TxnRequest{Txn: &pb.Txn{}, WriteOptions: options})
	})
	hasReason(t, err, ReasonSessionExpired)
}
