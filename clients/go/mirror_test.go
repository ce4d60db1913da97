package quorate

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

func TestAMirrorShowsOnlyWholeRevisions(t *testing.T) {
	ctx, client, p := begin(t)
	putBoth := func(value int) {
		must(client.Txn(ctx, Txn{Then: []Op{OpPut(p+"a", fmt.Sprint(value)), OpPut(p+"b", fmt.Sprint(value))}}))
	}
	putBoth(0)

	mirror := must(client.Mirror(ctx, p, WithRoute(RouteFollower)))
	first := mirror.Snapshot()
	equal(t, mirror.Age() < patience, true)

	writer := inBackground(func() (bool, error) {
		for value := range 8 {
			putBoth(value + 1)
		}
		return true, nil
	})
	for snapshot, err := range mirror.Changes(ctx) {
		equal(t, slices.Collect(must(snapshot, err).All()), must(client.List(ctx, p, WithRevision(snapshot.Revision()))).KVs)
		if snapshot.Value(p+"a") == "8" {
			break
		}
	}
	must(writer())
	equal(t, first.Value(p+"b"), "0")

	// Sync waits for a change of the prefix, and for a revision that has changed other keys.
	must(client.Delete(ctx, p+"a"))
	equal(t, must(mirror.Sync(ctx)).Len(), 1)
	elsewhere := must(client.Put(ctx, "not-"+p, "")).Revision
	equal(t, must(mirror.Sync(ctx)).Revision() >= elsewhere, true)

	mirror.Close()
	is(t, errorOf(pull(t, mirror.Changes(ctx))()), ErrClosed)
	equal(t, mirror.Snapshot().Value(p+"b"), "8")
	eventually(t, "the sampler has stopped", func() bool {
		client.sampler.mutex.Lock()
		defer client.sampler.mutex.Unlock()
		return !client.sampler.isRunning
	})
}

func TestAMirrorReadsAgainWhenTheClusterIsBehindIt(t *testing.T) {
	ctx, client, p := begin(t)
	mirror := must(client.Mirror(ctx, p))
	must(client.Put(ctx, p, "1"))

	// This is what a mirror has after a rollback of the members' disks.
	mirror.contact.advance(1 << 40)
	equal(t, must(mirror.Sync(ctx)).Value(p), "1")
	reached, isGoneBack := mirror.contact.position()
	equal(t, reached < 1<<40 && !isGoneBack, true)
}

func TestClosingAMirrorEndsASyncThatWaitsThroughAnOutage(t *testing.T) {
	ctx, _, p := begin(t)
	client, proxies := connectByProxies(t, shared.Endpoints[0])
	mirror := must(client.Mirror(ctx, p))

	proxies[0].Silence()
	time.AfterFunc(100*time.Millisecond, func() { mirror.Close() })
	limited := within(t, patience/6)
	_, err := mirror.Sync(limited)

	is(t, limited.Err(), nil)
	is(t, err, ErrClosed)
	equal(t, err.Error(), "quorate: the mirror is closed")
}

func TestChangesReportsAnOutageThatBeganAndEndedInsideTheLoopBody(t *testing.T) {
	ctx, _, p := begin(t)
	client, proxies := connectByProxies(t, shared.Endpoints[0])
	mirror := must(client.Mirror(ctx, p))
	eventually(t, "the mirror is in contact", mirror.IsInContact)

	// Between two pulls, the loop is in its body.
	next := pull(t, mirror.Changes(within(t, patience/2)))
	must(next())
	proxies[0].Silence()
	eventually(t, "the body sees the outage", func() bool { return !mirror.IsInContact() })
	proxies[0].Heal()
	must(mirror.Sync(ctx))

	is(t, errorOf(next()), nil)
}

// A member that is cut off stays reachable, so only the missing confirmations show that it is blind.
func TestMirrorsWatchesAndObserversReportAnOutageAndSurviveCompaction(t *testing.T) {
	t.Parallel()
	cluster, ctx := startCluster(t), within(t, testTime)
	direct := connect(t, cluster.Endpoints[1:]...)
	client, proxies := connectByProxies(t, cluster.Endpoints[0])

	start := must(direct.Put(ctx, "flags/old", "1")).Revision
	a := must(direct.Campaign(ctx, "election", "a", lasting))

	mirror := must(client.Mirror(ctx, "flags/"))
	snapshots := pull(t, mirror.Changes(ctx))
	changes := pull(t, client.WatchPrefix(ctx, "flags/", start, WithContactReports()))
	leaders := pull(t, client.Observe(ctx, "election", WithContactReports()))
	must(snapshots())
	equal(t, len(must(changes()).Events), 1)
	equal(t, must(leaders()).Value, "a")
	nextLeader := inBackground(leaders)

	run(t, cluster, "cluster", "isolate", "1")
	is(t, a.Resign(ctx), nil)
	must(direct.Campaign(ctx, "election", "b", lasting))

	equal(t, must(changes()).OutOfContact, true)
	equal(t, must(nextLeader()), Leader{OutOfContact: true})
	equal(t, must(snapshots()).Value("flags/old"), "1")
	equal(t, mirror.IsInContact(), false)
	is(t, errorOf(mirror.Sync(within(t, 100*time.Millisecond))), context.DeadlineExceeded)

	withoutQuorum := must(client.Mirror(ctx, "flags/", WithLevel(Eventual)))
	equal(t, withoutQuorum.Snapshot().Len(), 1)

	// The client returns only after the changes that it has missed are gone.
	must(direct.Delete(ctx, "flags/old"))
	must(direct.Put(ctx, "flags/new", "2"))
	last := must(direct.Put(ctx, "other", "")).Revision
	must(0, cluster.Command("compact", fmt.Sprint(last), "--endpoints", cluster.Endpoints[1]).Run())
	eventually(t, "the member has compacted", func() bool {
		return connect(t, cluster.Endpoints[1]).waitForChange(ctx, "flags/", start) != nil
	})
	proxies[0].Redirect(cluster.Endpoints[1])
	proxies[0].Disconnect()

	is(t, errorOf(changes()), ErrCompacted)
	equal(t, must(leaders()).Value, "b")
	for _, m := range []*Mirror{mirror, withoutQuorum} {
		eventually(t, "the mirror is in contact", m.IsInContact)
		equal(t, slices.Collect(m.Snapshot().All()), must(direct.List(ctx, "flags/")).KVs)
	}
}

func TestAWatchReportsItsReturnOnlyAfterTheChangesThatItMissed(t *testing.T) {
	ctx, direct, key := begin(t)
	client, proxies := connectByProxies(t, shared.Endpoints[0])
	next := pull(t, client.Watch(ctx, key, must(direct.Put(ctx, key, "1")).Revision, WithContactReports()))
	must(next())

	proxies[0].Silence()
	equal(t, must(next()).OutOfContact, true)
	missed := must(direct.Put(ctx, key, "2")).Revision

	proxies[0].Heal()
	equal(t, must(next()).Events[0].Value, "2")
	back := must(next())
	equal(t, !back.OutOfContact && len(back.Events) == 0 && back.Revision >= missed, true)
}

func TestEveryVersionOfATreeMatchesAMap(t *testing.T) {
	t.Parallel()
	var built treeBuilder
	model := map[string]KeyValue{}
	for i := 0; i < 100; i += 2 {
		kv := KeyValue{Key: fmt.Sprintf("%02d", i)}
		built.add(kv)
		model[kv.Key] = kv
	}

	trees, models := []tree{built.tree}, []map[string]KeyValue{maps.Clone(model)}
	for step := range 300 {
		keys, kv := trees[step], KeyValue{Key: fmt.Sprintf("%02d", rand.N(100)), Value: fmt.Sprint(step)}
		if rand.N(2) == 0 {
			keys, model[kv.Key] = keys.with(kv), kv
		} else {
			keys = keys.without(kv.Key)
			delete(model, kv.Key)
		}
		trees, models = append(trees, keys), append(models, maps.Clone(model))
	}

	for index, keys := range trees {
		var want []KeyValue
		var bytes int
		for _, key := range slices.Sorted(maps.Keys(models[index])) {
			want, bytes = append(want, models[index][key]), bytes+bytesOf(models[index][key])
		}
		equal(t, slices.Equal(slices.Collect(Snapshot{keys: keys}.All()), want), true)
		equal(t, [2]int{keys.count, keys.bytes}, [2]int{len(want), bytes})
	}
	hasReason(t, checkMirrorSize(tree{bytes: mirrorBytesMax + 1}), ReasonTooLarge)
}
