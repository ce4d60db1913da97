package quorate

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

func increment(old KeyValue, _ bool) (string, error) {
	count, _ := strconv.Atoi(old.Value)
	return strconv.Itoa(count + 1), nil
}

// ttlOf returns the TTL with which the lease of a key was granted, or 0 if it has none.
func ttlOf(ctx context.Context, client *Client, key string) time.Duration {
	request := &pb.LeaseTimeToLiveRequest{Id: must(client.Get(ctx, key)).Lease}
	if request.Id == 0 {
		return 0
	}
	return milliseconds(must(client.call(ctx, plan{}, func(ctx context.Context, m *member) (*pb.LeaseTimeToLiveResponse, error) {
		return pb.NewLeaseClient(m).TimeToLive(ctx, request)
	})).GetTtlMs())
}

func TestConcurrentUpdatesAreEachAppliedOnce(t *testing.T) {
	ctx, client, key := begin(t)
	var attempts atomic.Int64
	updateAtOnce := func(clients ...*Client) {
		var group sync.WaitGroup
		for i := range 8 {
			group.Go(func() {
				must(clients[i%len(clients)].Update(ctx, key, func(old KeyValue, found bool) (string, error) {
					attempts.Add(1)
					return increment(old, found)
				}))
			})
		}
		group.Wait()
	}

	// The updates of one client do not conflict.
	updateAtOnce(client)
	equal(t, attempts.Load(), 8)
	equal(t, len(client.updates.byKey), 0)

	updateAtOnce(client, connect(t, shared.Endpoints...))
	equal(t, must(client.Get(ctx, key)).Value, "16")
}

func TestAnUpdateKeepsTheLifetimeUnlessItIsGivenOne(t *testing.T) {
	ctx, client, key := begin(t)
	kept := must(client.Lease(ctx, time.Minute))

	run(t, shared, "put", key, "0", "--ttl", "1h")
	lease := must(client.Get(ctx, key)).Lease
	must(client.Update(ctx, key, increment))
	equal(t, must(client.Get(ctx, key)).Lease, lease)
	equal(t, ttlOf(ctx, client, key), time.Hour)

	for _, row := range []struct {
		option WriteOption
		want   time.Duration
	}{{WithTTL(2 * time.Hour), 2 * time.Hour}, {WithLease(kept.ID()), time.Minute}, {WithLease(0), 0}} {
		must(client.Update(ctx, key, increment, row.option))
		must(client.Update(ctx, key, increment))
		equal(t, ttlOf(ctx, client, key), row.want)
	}
}

func TestAnUpdateStartsOverWhenItsKeyHasExpired(t *testing.T) {
	ctx, client, key := begin(t)
	kept := must(client.Lease(ctx, time.Minute))
	must(client.Put(ctx, key, "41", WithLease(kept.ID())))

	done := must(client.Update(ctx, key, func(old KeyValue, found bool) (string, error) {
		is(t, kept.Revoke(ctx), nil)
		return increment(old, found)
	}))
	equal(t, must(client.Get(ctx, key)).KeyValue, KeyValue{key, "1", done.Revision, done.Revision, 1, 0})
}

func TestAnUpdateThatFailsWritesNothing(t *testing.T) {
	ctx, client, key := begin(t)
	declined := errors.New("declined")

	is(t, errorOf(client.Update(ctx, key, func(KeyValue, bool) (string, error) { return "1", declined })), declined)
	is(t, errorOf(client.Update(ctx, key, increment, WithGuard(Guard{Key: key + "lock", Token: 1}))), ErrLockLost)
	is(t, errorOf(client.Update(ctx, key, increment, WithLease(newLeaseID()))), ErrLeaseLost)
	equal(t, must(client.Get(ctx, key)).Found, false)
}

func TestAnUpdateWithAnUnknownOutcomeIsNotRepeated(t *testing.T) {
	ctx, direct, key := begin(t)
	client, proxies := connectByProxies(t, shared.Endpoints[0])
	must(client.Update(ctx, key, increment))

	interrupted, interrupt := context.WithCancel(ctx)
	update := inBackground(func() (*UpdateResponse, error) {
		return client.Update(interrupted, key, func(old KeyValue, found bool) (string, error) {
			proxies[0].HoldResponsesAfter(0)
			return increment(old, found)
		})
	})
	waitForKey(t, direct, key, "2")
	interrupt()

	is(t, errorOf(update()), ErrUnknownOutcome, context.Canceled)
	equal(t, must(direct.Get(ctx, key)).Version, 2)
}

func TestEachPutOfATransactionHasItsOwnLifetime(t *testing.T) {
	ctx, client, p := begin(t)
	kept := must(client.Lease(ctx, time.Minute))
	puts := []Op{
		OpPut(p+"ttl", "").WithTTL(time.Hour),
		OpPut(p+"lease", "").WithLease(kept.ID()),
		OpPut(p+"permanent", "").WithLease(0),
		OpPut(p+"default", ""),
	}

	for _, row := range []struct {
		txn      Txn
		options  []WriteOption
		fallback time.Duration
	}{
		{Txn{Then: puts}, nil, 0},
		{Txn{If: []Cmp{Version(p).Equal(1)}, Then: puts[:1], Else: puts}, []WriteOption{WithTTL(day)}, day},
		{Txn{Then: puts}, []WriteOption{WithLease(kept.ID())}, time.Minute},
	} {
		must(client.Txn(ctx, row.txn, row.options...))
		wanted := map[string]time.Duration{"ttl": time.Hour, "lease": time.Minute, "permanent": 0, "default": row.fallback}
		for key, want := range wanted {
			equal(t, ttlOf(ctx, client, p+key), want)
		}
	}

	// A lease of the caller's cannot be replaced like that of a TTL.
	is(t, kept.Revoke(ctx), nil)
	is(t, errorOf(client.Txn(ctx, Txn{Then: puts})), ErrLeaseLost)

	for _, op := range []Op{
		OpGet(p).WithTTL(day), OpDelete(p).WithLease(1), OpPut(p, "").WithTTL(day).WithLease(1), OpPut(p, "").WithTTL(0),
	} {
		hasReason(t, errorOf(client.Txn(ctx, Txn{Then: []Op{op}})), ReasonInvalid)
	}
	hasReason(t, errorOf(client.Put(ctx, p, "", WithTTL(day), WithLease(1))), ReasonInvalid)
	hasReason(t, errorOf(client.Delete(ctx, p, WithLease(1))), ReasonInvalid)
}
