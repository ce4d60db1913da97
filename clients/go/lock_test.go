package quorate

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

func TestGoroutinesThatShareAClientExcludeEachOther(t *testing.T) {
	ctx, client, name := begin(t)

	var holders, lastToken atomic.Int64
	var workers sync.WaitGroup
	for range 2 {
		workers.Go(func() {
			for range 10 {
				lock := must(client.Lock(ctx, name, lasting))
				if holders.Add(1) != 1 || lastToken.Swap(lock.Token()) >= lock.Token() {
					t.Errorf("the holder of token %d overlaps another, or is out of order", lock.Token())
				}

				must(client.Put(ctx, name+"count", "", WithGuard(lock.Guard())))
				holders.Add(-1)
				if err := lock.Unlock(ctx); err != nil {
					t.Error(err)
				}
			}
		})
	}
	workers.Wait()
	waitForQueue(t, client, name, 0)
}

func TestALockIsSharedWithTheCommandLine(t *testing.T) {
	ctx, client, name := begin(t)
	first := must(client.Lock(ctx, name, lasting))

	command := shared.Command("lock", "--ttl=1h", name, "--", "sh", "-c", "echo $QUORATE_FENCING_TOKEN")
	second := inBackground(command.Output)
	waitForQueue(t, client, name, 2)
	third := inBackground(func() (*Lock, error) { return client.Lock(ctx, name, lasting) })
	waitForQueue(t, client, name, 3)

	is(t, first.Unlock(ctx), nil)
	token := must(strconv.ParseInt(strings.TrimSpace(string(must(second()))), 10, 64))
	if last := must(third()).Token(); token <= first.Token() || last <= token {
		t.Errorf("the tokens are %d, %d and %d", first.Token(), token, last)
	}
}

func TestACallerThatGivesUpLeavesTheQueue(t *testing.T) {
	ctx, client, name := begin(t)
	lock := must(client.TryLock(ctx, name, lasting))

	is(t, errorOf(client.TryLock(ctx, name)), ErrLocked)
	is(t, errorOf(client.Lock(within(t, 300*time.Millisecond), name)), context.DeadlineExceeded)
	waitForQueue(t, client, name, 1)

	// The lock's own context is cancelled by Unlock, and must not prevent the release.
	_ = lock.Unlock(lock.Context())
	is(t, lock.Unlock(ctx), nil)
	is(t, context.Cause(lock.Context()), context.Canceled)
	is(t, errorOf(client.Put(ctx, name, "", WithGuard(lock.Guard()))), ErrLockLost)
	must(client.TryLock(ctx, name))
}

func TestALockOutlivesTheContextOfItsWait(t *testing.T) {
	ctx, client, name := begin(t)
	waiting, cancel := context.WithCancel(ctx)
	lock := must(client.Lock(waiting, name, lasting))

	cancel()
	is(t, lock.Context().Err(), nil)
}

func TestBadLocksAreRejected(t *testing.T) {
	ctx, client, name := begin(t)
	rejectsAll := func() {
		hasReason(t, errorOf(client.Lock(ctx, "")), "invalid")
		for _, ttl := range []time.Duration{-time.Second, 0, 10, 300 * time.Millisecond} {
			hasReason(t, errorOf(client.Lock(ctx, name, WithLockTTL(ttl))), "invalid")
		}
	}

	rejectsAll()
	must(client.Lock(ctx, name, lasting))
	rejectsAll()
}

func TestAHolderThatIsCutOffStopsBeforeTheNextBegins(t *testing.T) {
	ctx, direct, name := begin(t)
	client, proxies := connectByProxies(t, shared.Endpoints[0])
	lock := must(client.Lock(ctx, name, WithLockTTL(2*time.Second)))
	done := lock.Context().Done()

	proxies[0].Silence()
	next := must(direct.Lock(ctx, name, lasting))
	is(t, context.Cause(lock.Context()), ErrLockLost)
	<-done

	proxies[0].Heal()
	is(t, errorOf(client.Put(ctx, name, "", WithGuard(lock.Guard()))), ErrLockLost)
	is(t, lock.Unlock(ctx), ErrLockLost)
	is(t, next.Unlock(ctx), nil)
}

// awaitRenewal waits until a renewal that has yet to be sent has succeeded, and fails if the lease ends first.
func awaitRenewal(t *testing.T, l *lease) {
	t.Helper()
	renewedUntil := time.Now().Add(l.ttl - l.margin())
	eventually(t, "the lease is renewed", func() bool { return time.Now().Add(l.check()).After(renewedUntil) || l.ctx.Err() != nil })
	is(t, context.Cause(l.ctx), nil)
}

func TestAHolderReplacesAConnectionThatHasDiedSilently(t *testing.T) {
	ctx, _, name := begin(t)
	client, proxies := connectByProxies(t, shared.Endpoints[0])
	lock := must(client.Lock(ctx, name))

	proxies[0].Forget()
	awaitRenewal(t, lock.lease)
	is(t, lock.Unlock(ctx), nil)
}

func TestTheContextEndsWithoutBeingConsulted(t *testing.T) {
	ctx, _, name := begin(t)
	client, proxies := connectByProxies(t, shared.Endpoints[0])
	lock := must(client.Lock(ctx, name, WithLockTTL(time.Second)))
	work, cancel := context.WithCancel(lock.Context())
	defer cancel()

	proxies[0].Close()
	<-work.Done()
	is(t, context.Cause(work), ErrLockLost)
}

func TestTheContextReadsTheClock(t *testing.T) {
	ctx, client, name := begin(t)
	lock := must(client.Lock(ctx, name, lasting))

	expire(lock.lease)
	is(t, errorOf(client.Put(lock.Context(), name, "")), ErrLockLost, context.Canceled)
}

func TestAJoinedContextReadsTheClockAndEndsWithEitherParent(t *testing.T) {
	ctx, client, name := begin(t)
	lock := must(client.Lock(ctx, name, lasting))

	shutdown, shutDown := context.WithCancel(ctx)
	first, stop := lock.Join(shutdown)
	defer stop()
	shutDown()
	is(t, first.Err(), context.Canceled)
	is(t, lock.Context().Err(), nil)

	consulted, stop := lock.Join(ctx)
	defer stop()
	awaited, stop := lock.Join(ctx)
	defer stop()
	done := awaited.Done()

	expire(lock.lease)
	is(t, context.Cause(consulted), ErrLockLost)
	<-done
	is(t, context.Cause(awaited), ErrLockLost)
}

func TestAHolderNoticesThatItsLockWasBroken(t *testing.T) {
	for how, breakLock := range map[string]func(context.Context, *Client, *Lock) error{
		"revoked": func(ctx context.Context, c *Client, l *Lock) error { return errorOf(c.revoke(ctx, l.lease.id)) },
		"overwritten": func(ctx context.Context, c *Client, l *Lock) error {
			return errorOf(c.Put(ctx, l.guard.Key, "", WithTTL(day)))
		},
	} {
		t.Run(how, func(t *testing.T) {
			ctx, client, name := begin(t)
			lock := must(client.Lock(ctx, name, lasting))

			is(t, breakLock(ctx, client, lock), nil)
			eventually(t, "the context ends", func() bool { return lock.Context().Err() != nil })
			is(t, lock.Unlock(ctx), ErrLockLost)
			waitForQueue(t, client, name, 0)
		})
	}
}

func TestAnOverwrittenKeyIsReleasedAfterAnOutageThatOutlastsItsLease(t *testing.T) {
	ctx, direct, name := begin(t)
	client, proxies := connectByProxies(t, shared.Endpoints...)
	lock := must(client.Lock(ctx, name, lasting))
	must(direct.Put(ctx, lock.Guard().Key, ""))

	for _, proxy := range proxies {
		proxy.Silence()
	}

	// The TTL becomes short only now. If the key expired before the put, it would no longer be the holder's to release.
	lock.lease.end(nil)
	short := lock.entry
	short.lease = client.keepLease(ctx, lock.lease.id, keptTTLMin, time.Now(), ErrLockLost)
	lock = &Lock{&hold{entry: short}}
	must(direct.revoke(ctx, lock.lease.id))
	equal(t, lock.Unlock(ctx) != nil, true)

	for _, proxy := range proxies {
		proxy.Forget()
		proxy.Heal()
	}
	waitForQueue(t, direct, name, 0)
}

func TestUnlockReportsALossThatWasNotNoticedYet(t *testing.T) {
	ctx, client, name := begin(t)
	lock := must(client.Lock(ctx, name, lasting))

	must(client.Delete(ctx, lock.Guard().Key))
	is(t, lock.Unlock(ctx), ErrLockLost)
}

func TestAReleaseDoesNotInterruptItself(t *testing.T) {
	ctx, client, name := begin(t)

	lock := must(client.Lock(ctx, name, lasting))
	is(t, lock.Unlock(lock.Context()), nil)
	equal(t, must(client.Count(ctx, name)).Count, 0)

	// This is the context that Elect passes to its work.
	leadership := must(client.Campaign(ctx, name, "", lasting))
	work, stop := leadership.Join(ctx)
	defer stop()
	is(t, leadership.Resign(work), nil)

	kept := must(client.Lease(ctx, time.Minute))
	derived, cancel := context.WithCancel(kept.Context())
	defer cancel()
	is(t, kept.Revoke(derived), nil)

	// The deadline of such a context still applies.
	cutOff, proxies := connectByProxies(t, shared.Endpoints[0])
	lock = must(cutOff.Lock(ctx, name, lasting))
	proxies[0].Silence()
	limited, cancel := context.WithTimeout(lock.Context(), 100*time.Millisecond)
	defer cancel()
	is(t, lock.Unlock(limited), ErrUnknownOutcome, context.DeadlineExceeded)
}

func TestAWaiterKeepsItsPositionWhenItsConnectionsFail(t *testing.T) {
	ctx, direct, name := begin(t)
	client, proxies := connectByProxies(t, shared.Endpoints...)

	first := must(direct.Lock(ctx, name, lasting))
	second := inBackground(func() (*Lock, error) { return client.Lock(ctx, name, lasting) })
	waitForQueue(t, direct, name, 2)
	queued := must(direct.Get(ctx, name)).Revision

	// This is how a restart of the members, or a proxy that ends long streams, looks to the client.
	for _, proxy := range proxies {
		proxy.Disconnect()
	}
	must(client.Put(ctx, name, ""))

	proxies[0].Silence()
	is(t, first.Unlock(ctx), nil)
	if token := must(second()).Token(); token > queued {
		t.Errorf("the waiter has joined again at revision %d, after %d", token, queued)
	}
}

func TestAWaiterTellsEntriesFromOtherKeys(t *testing.T) {
	ctx, client, name := begin(t)

	// An etcd client's entry is named after its lease. More keys follow it than a waiter reads at first.
	id := must(client.grant(ctx, 0, time.Hour))
	must(client.commit(ctx, &pb.Txn{ThenOps: putOnLease(fmt.Sprintf("%s/%x", name, id), "", id)}, writeOptions{}))
	var data Txn
	for n := range nearestKeys {
		data.Then = append(data.Then, OpPut(fmt.Sprint(name, "/data", n), ""))
	}
	must(client.Txn(ctx, data))
	must(client.Lock(ctx, name+"/child", lasting))

	is(t, errorOf(client.TryLock(ctx, name)), ErrLocked)
	waiter := inBackground(func() (*Lock, error) { return client.Lock(ctx, name, lasting) })
	waitForQueue(t, client, name, nearestKeys+3)
	eventually(t, "the waiter watches etcd's entry", func() bool { return isWatched(client, fmt.Sprintf("%s/%x", name, id)) })

	must(client.revoke(ctx, id))
	is(t, must(waiter()).Unlock(ctx), nil)
	must(client.TryLock(ctx, name))
}

func TestAWaiterRepairsItsOverwrittenEntry(t *testing.T) {
	ctx, client, name := begin(t)
	first := must(client.Campaign(ctx, name, "first", lasting))
	waiter := inBackground(func() (*Leadership, error) { return client.Campaign(ctx, name, "second", lasting) })
	waitForQueue(t, client, name, 2)

	var queued KeyValue
	for _, kv := range must(client.List(ctx, name+"/")).KVs {
		if kv.Value == "second" {
			queued = kv
		}
	}
	must(client.Put(ctx, queued.Key, "other"))

	is(t, first.Resign(ctx), nil)
	must(waiter())
	equal(t, must(client.Leader(ctx, name)), Leader{Value: "second", Token: queued.CreateRevision})
}

func TestAWaiterWhoseEntryIsDeletedJoinsAgain(t *testing.T) {
	ctx, client, name := begin(t)
	must(client.Lock(ctx, name, lasting))
	waiter := inBackground(func() (*Lock, error) { return client.Lock(ctx, name, lasting) })
	waitForQueue(t, client, name, 2)

	must(client.DeletePrefix(ctx, name+"/"))
	must(client.Put(ctx, name, "", WithGuard(must(waiter()).Guard())))
}

func TestALeaderOutlastsAMinority(t *testing.T) {
	// The cases take turns, because a busy machine can be too slow to start ten members at once.
	t.Parallel()
	for _, fault := range []string{"pause", "isolate"} {
		t.Run(fault, func(t *testing.T) {
			cluster, ctx := startCluster(t, "--nodes=5"), within(t, testTime)
			client := connect(t, cluster.Endpoints...)
			leader := must(client.Campaign(ctx, "election", ""))

			// The client prefers the cluster's leader, and then its first endpoint.
			first := preferred(t, client) + 1
			second := 1
			if first == 1 {
				second = 2
			}
			run(t, cluster, "cluster", fault, fmt.Sprint(second))
			run(t, cluster, "cluster", fault, fmt.Sprint(first))

			awaitRenewal(t, leader.lease)
			awaitRenewal(t, leader.lease)
			must(client.Put(leader.Context(), "key", "", WithGuard(leader.Guard())))
			is(t, leader.Resign(ctx), nil)
		})
	}
}

func TestAnElectionIsObserved(t *testing.T) {
	ctx, client, name := begin(t)
	next := pull(t, client.Observe(ctx, name))
	equal(t, must(next()), Leader{})
	is(t, errorOf(client.Leader(ctx, name)), ErrNoLeader)

	a := must(client.Campaign(ctx, name, "a", lasting))
	equal(t, must(next()), Leader{Value: "a", Token: a.Token()})

	// A candidate that only waits is no news.
	candidate := inBackground(func() (*Leadership, error) { return client.Campaign(ctx, name, "b", lasting) })
	waitForQueue(t, client, name, 2)
	is(t, a.Proclaim(ctx, "a2"), nil)
	equal(t, must(next()), Leader{Value: "a2", Token: a.Token()})

	is(t, a.Resign(ctx), nil)
	b := must(candidate())
	equal(t, must(next()), Leader{Value: "b", Token: b.Token()})
	equal(t, must(client.Leader(ctx, name)).Value, "b")
	is(t, a.Proclaim(ctx, "a3"), ErrLockLost)
}
