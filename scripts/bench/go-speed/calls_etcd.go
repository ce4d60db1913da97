package main

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	recipe "go.etcd.io/etcd/client/v3/experimental/recipes"
	"go.etcd.io/etcd/client/v3/mirror"
)

// etcdCalls has the nearest equivalent of each of the module's calls. Locks and elections keep one session for each caller,
// which is their cheapest use. A mutex stands in for the semaphore, and a client with a single endpoint for a route.
func etcdCalls(c *clientv3.Client) map[string]operation {
	get := func(from *clientv3.Client, key string, options ...clientv3.OpOption) operation {
		return func(int) error { return errorOf(from.Get(ctx, key, options...)) }
	}
	watchPuts := func(row string, options ...clientv3.OpOption) operation {
		changes := perCaller(func(caller int) clientv3.WatchChan {
			key := own(row, caller)
			return c.Watch(ctx, key, append(options, clientv3.WithRev(must(c.Get(ctx, key)).Header.Revision+1))...)
		})
		return func(caller int) error {
			next := changes(caller)
			must(c.Put(ctx, own(row, caller), value))
			change := <-next
			return change.Err()
		}
	}

	leader, follower := connectByRole(c)
	sessions := openSessions(c, costCallersMax)
	prefix := clientv3.WithPrefix()

	return map[string]operation{
		leaseCycle: func(int) error { return must(concurrency.NewSession(c)).Close() },
		registerCycle: func(caller int) error {
			session := must(concurrency.NewSession(c))
			must(c.Put(ctx, own(registerCycle, caller), value, clientv3.WithLease(session.Lease())))
			return session.Close()
		},

		nextJob:     get(c, "jobs/", prefix, clientv3.WithLimit(1)),
		countJobs:   get(c, "jobs/", prefix, clientv3.WithCountOnly()),
		lastKeys:    get(c, "config/", prefix, clientv3.WithSort(clientv3.SortByKey, clientv3.SortDescend), clientv3.WithLimit(10)),
		keysOfRange: get(c, "config/00100", clientv3.WithRange("config/00200"), clientv3.WithKeysOnly()),
		streamKeys:  get(c, "config/", prefix),
		deleteRange: func(caller int) error {
			key := own(deleteRange, caller)
			must(c.Put(ctx, key, value))
			return errorOf(c.Delete(ctx, key, clientv3.WithRange(key+"z")))
		},

		leaderRead:   get(leader, "config/00000"),
		followerRead: get(follower, "config/00000"),
		memberRead:   get(follower, "config/00000"),
		nearestRead:  get(follower, "config/00000", clientv3.WithSerializable()),

		sharedCycle: func(caller int) error {
			lock := recipe.NewRWMutex(sessions[caller], own(sharedCycle, caller))
			check(lock.RLock())
			return lock.RUnlock()
		},
		semaphoreCycle: func(caller int) error {
			lock := concurrency.NewMutex(sessions[caller], own(semaphoreCycle, caller))
			check(lock.Lock(ctx))
			return lock.Unlock(ctx)
		},
		electionTerm: func(caller int) error {
			election := concurrency.NewElection(sessions[caller], own(electionTerm, caller))
			check(election.Campaign(ctx, value))
			return election.Resign(ctx)
		},

		update: func(caller int) error {
			return errorOf(concurrency.NewSTM(c, func(stm concurrency.STM) error {
				stm.Get(own(update, caller))
				stm.Put(own(update, caller), value)
				return nil
			}))
		},
		mixedTxn: func(caller int) error {
			key, lease := own(mixedTxn, caller), must(c.Grant(ctx, int64(ttl.Seconds()))).ID
			claim := clientv3.OpPut(key+"claim", value, clientv3.WithLease(lease))
			return errorOf(c.Txn(ctx).Then(claim, clientv3.OpPut(key+"count", value)).Commit())
		},

		openMirror:  func(int) error { return openEtcdMirror(c) },
		mirroredPut: watchPuts(mirroredPut, prefix),
		watchedPut:  watchPuts(watchedPut, clientv3.WithPrevKV()),

		status: func(int) error {
			for _, m := range must(c.MemberList(ctx)).Members {
				must(c.Status(ctx, m.ClientURLs[0]))
			}
			return nil
		},
	}
}

// connectByRole returns a client of only the leader, and one of only a follower.
func connectByRole(c *clientv3.Client) (leader, follower *clientv3.Client) {
	for _, endpoint := range c.Endpoints() {
		switch report := must(c.Status(ctx, endpoint)); {
		case report.Leader == report.Header.MemberId:
			leader = connectEtcd([]string{endpoint})
		case follower == nil:
			follower = connectEtcd([]string{endpoint})
		}
	}
	return leader, follower
}

func openEtcdMirror(c *clientv3.Client) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	syncer := mirror.NewSyncer(c, "config/", 0)
	pages, failures := syncer.SyncBase(ctx)
	copied := map[string][]byte{}
	for page := range pages {
		for _, kv := range page.Kvs {
			copied[string(kv.Key)] = kv.Value
		}
	}

	syncer.SyncUpdates(ctx)
	return <-failures
}
