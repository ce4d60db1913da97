package quorate

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"testing"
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
	ctx, cluster := within(t, patience), startCluster(t)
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

	last := must(client.Put(ctx, "key", "3")).Revision
	run(t, cluster, "cluster", "heal")
	run(t, cluster, "compact", fmt.Sprint(last))
	is(t, errorOf(client.Get(ctx, "key", WithRevision(first))), ErrCompacted)
	eventually(t, "a watch of the past fails", func() bool { return client.waitForChange(ctx, "key", first-1) != nil })
	is(t, client.waitForChange(ctx, "key", first-1), ErrCompacted)
}
