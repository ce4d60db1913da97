package quorate

import (
	"context"
	"fmt"
	"io"
	"iter"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"
)

// pull returns a function that waits for the next element of a watch or an observation.
func pull[T any](t *testing.T, sequence iter.Seq2[T, error]) func() (T, error) {
	next, stop := iter.Pull2(sequence)
	t.Cleanup(stop)

	return func() (T, error) {
		value, err, _ := next()
		return value, err
	}
}

func TestAWatchResumesWithoutGapsOrRepeats(t *testing.T) {
	ctx, direct, key := begin(t)
	client, proxies := connectByProxies(t, shared.Endpoints...)
	watching, cancel := context.WithCancel(ctx)
	next := pull(t, client.Watch(watching, key, must(direct.Get(ctx, key)).Revision+1))

	for i, fault := range []func(){func() {}, proxies[0].Silence, proxies[1].Close, proxies[2].Disconnect} {
		fault()
		put := must(direct.Put(ctx, key, fmt.Sprint(i)))
		deleted := must(direct.Delete(ctx, key))

		equal(t, must(next()).Revision, put.Revision)
		equal(t, must(next()).Events, []Event{{KeyValue: KeyValue{Key: key, ModRevision: deleted.Revision}, Deleted: true}})
	}

	cancel()
	is(t, errorOf(next()), context.Canceled)
}

func TestALargeRevisionArrivesWholeAndOnce(t *testing.T) {
	ctx, direct, prefix := begin(t)

	// A deletion reports every key, so long keys make it larger than a fragment.
	for batch := range 6 {
		var txn Txn
		for i := range 100 {
			txn.Then = append(txn.Then, OpPut(fmt.Sprint(prefix, batch, "/", i, strings.Repeat("k", 3500)), ""))
		}
		must(direct.Txn(ctx, txn))
	}
	deleted := must(direct.DeletePrefix(ctx, prefix))

	client, proxies := connectByProxies(t, shared.Endpoints...)
	proxies[0].HoldResponsesAfter(1500 << 10)
	equal(t, len(must(pull(t, client.WatchPrefix(ctx, prefix, deleted.Revision))()).Events), 600)
}

func TestClientsLeaveAMemberThatIsCutOffAndAWatchReportsCompaction(t *testing.T) {
	t.Parallel()
	cluster, ctx := startCluster(t), within(t, testTime)
	client := connect(t, cluster.Endpoints...)

	first := must(client.Put(ctx, "key", "1")).Revision
	next := pull(t, client.Watch(ctx, "key", first))
	must(next())

	// These clients have a single address, which leads to another member only on a new connection.
	balanced, balancers := connectByProxies(t, cluster.Endpoints[0])
	must(balanced.Get(ctx, "key"))
	balancers[0].Redirect(cluster.Endpoints[1])

	watching, balancers := connectByProxies(t, cluster.Endpoints[0])
	nextBalanced := pull(t, watching.Watch(ctx, "key", first))
	must(nextBalanced())
	balancers[0].Redirect(cluster.Endpoints[1])

	run(t, cluster, "cluster", "isolate", "1")
	must(client.Put(ctx, "key", "2"))
	equal(t, must(next()).Events[0].Value, "2")

	equal(t, must(nextBalanced()).Events[0].Value, "2")
	equal(t, must(balanced.Get(ctx, "key")).Value, "2")

	// The member that is cut off still serves the weakest level.
	alone := connect(t, cluster.Endpoints[0])
	equal(t, must(alone.Get(ctx, "key", WithLevel(Eventual))).Value, "1")

	// It also names the start of a watch from 0, which skips what the client has seen on other members.
	alone.revision.Store(client.revision.Load())
	nextAlone := pull(t, alone.Watch(ctx, "key", 0))

	last := must(client.Put(ctx, "key", "3")).Revision
	run(t, cluster, "cluster", "heal")
	equal(t, must(nextAlone()).Events[0].Value, "3")

	run(t, cluster, "compact", fmt.Sprint(last))
	is(t, errorOf(client.Get(ctx, "key", WithRevision(first))), ErrCompacted)

	// Each watch can reach another member, and the one that was cut off may still have the history.
	var err error
	eventually(t, "a watch of the past fails", func() bool {
		err = client.waitForChange(ctx, "key", first-1)
		return err != nil
	})
	is(t, err, ErrCompacted)
}

func isWatched(client *Client, key string) bool {
	client.watches.mutex.Lock()
	defer client.watches.mutex.Unlock()

	for _, s := range client.watches.main.byID {
		if string(s.keys.GetKey()) == key {
			return true
		}
	}
	return false
}

func TestAWatchFromZeroBeginsWhileItsMemberHangs(t *testing.T) {
	ctx, direct, key := begin(t)
	client, proxies := connectByProxies(t, shared.Endpoints[0], shared.Endpoints[1])

	// The stream is open, and stays on the first member until that is found silent.
	must(pull(t, client.Watch(ctx, key, must(direct.Put(ctx, key, "old")).Revision))())
	proxies[0].Silence()

	changes := client.Watch(ctx, key, 0)
	must(direct.Put(ctx, key, "new"))
	equal(t, must(pull(t, changes)()).Events[0].Value, "new")
}

func TestAWatchFromZeroBeginsAtItsCallAndHoldsNothingUntilItsLoop(t *testing.T) {
	ctx, client, key := begin(t)
	must(client.Put(ctx, key, "before"))
	watches := []iter.Seq2[WatchResponse, error]{client.Watch(ctx, key, 0), client.WatchPrefix(ctx, key, 0, WithContactReports())}

	client.watches.mutex.Lock()
	subscriptions := len(client.watches.all)
	client.watches.mutex.Unlock()
	equal(t, subscriptions, 0)
	equal(t, len(client.sampler.allOrStop()), 0)

	must(client.Put(ctx, key, "after"))
	for _, changes := range watches {
		equal(t, must(pull(t, changes)()).Events[0].Value, "after")
	}
}

func TestTheLoopGetsTheErrorOfAWatchFromZero(t *testing.T) {
	ctx, direct, key := begin(t)
	hasReason(t, errorOf(pull(t, direct.Watch(ctx, strings.Repeat("k", 3<<20), 0))()), ReasonTooLarge)

	client, proxies := connectByProxies(t, shared.Endpoints[0])
	proxies[0].Silence()
	is(t, errorOf(pull(t, client.Watch(within(t, 100*time.Millisecond), key, 0))()), context.DeadlineExceeded)

	time.AfterFunc(100*time.Millisecond, func() { client.Close() })
	is(t, errorOf(pull(t, client.Watch(ctx, key, 0))()), ErrClosed)
}

func TestAWatchThatIsNotReadDelaysNoOtherAndMissesNothing(t *testing.T) {
	ctx, client, key := begin(t)
	client.watches.unreadBytesMax = 3000
	start := must(client.Put(ctx, key+"large", "")).Revision
	slow := pull(t, client.Watch(ctx, key+"large", start))
	must(slow())

	var revisions []int64
	for range 7 {
		revisions = append(revisions, must(client.Put(ctx, key+"large", strings.Repeat("v", 1000))).Revision)
	}
	eventually(t, "the watch has left the stream", func() bool { return !isWatched(client, key+"large") })

	// Nor does a watch whose request is too large end the stream.
	hasReason(t, errorOf(pull(t, client.Watch(ctx, strings.Repeat("k", 3<<20), start))()), "too_large")
	put := must(client.Put(ctx, key+"small", ""))
	equal(t, must(pull(t, client.Watch(ctx, key+"small", start))()).Revision, put.Revision)

	for _, revision := range revisions {
		equal(t, must(slow()).Revision, revision)
	}
}

func TestWatchesAndWaitersNeedNoStreamsOfTheirOwn(t *testing.T) {
	t.Parallel()
	const count = 10
	cluster, ctx := startCluster(t, fmt.Sprint("QUORATE_WATCHES_MAX=", 8*count)), within(t, testTime)
	client := connect(t, cluster.Endpoints[0])

	lock := must(client.Lock(ctx, "lock", lasting))
	heard := make(chan error, 9*count)
	watch := func() { heard <- client.waitForChange(ctx, "key", lock.Token()) }
	for range count {
		go client.Lock(ctx, "lock", lasting)
		go watch()
	}
	waitForQueue(t, client, "lock", count+1)

	must(client.Put(ctx, "key", ""))
	for range count {
		is(t, <-heard, nil)
	}
	metrics := must(http.Get("http://" + cluster.Endpoints[0] + "/metrics"))
	defer metrics.Body.Close()
	calls := regexp.MustCompile(`grpc_server_started_total{.*"(Watch|Acquire)".*} (\d\d+)`)
	equal(t, calls.FindString(string(must(io.ReadAll(metrics.Body)))), "")

	// Beyond the member's limit, a watch fails instead of waiting for the client's others to end.
	for range 8 * count {
		go func() { heard <- client.waitForChange(ctx, "quiet", lock.Token()) }()
	}
	hasReason(t, <-heard, "overloaded")
}

func TestAStreamToAnotherClusterCarriesNoWatch(t *testing.T) {
	ctx, client, key := begin(t)

	// The stream is opened before the client knows its cluster, so no member can reject it.
	s := must(openWatchStream(ctx, client.members.all()[0], oneKey(key), false))
	client.clusterID.Store(s.GetHeader().GetClusterId() + 1)
	equal(t, client.watches.main.serve(s) != nil, true)
}

func (c *Client) waitForChange(ctx context.Context, prefix string, after int64) error {
	for _, err := range c.WatchPrefix(ctx, prefix, after+1) {
		return err
	}
	return nil
}
