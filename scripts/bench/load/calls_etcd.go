package main

import (
	"context"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	recipe "go.etcd.io/etcd/client/v3/experimental/recipes"
	"go.etcd.io/etcd/client/v3/mirror"
)

// calls has the nearest equivalent of each of the module's calls. Locks and elections keep one session for each caller,
// which is their cheapest use. A mutex stands in for the semaphore, and a client with a single endpoint for a route.
func (e etcd) calls(own string) map[string]operation {
	c := e.client
	get := func(from *clientv3.Client, key string, options ...clientv3.OpOption) operation {
		return func() error { return errorOf(from.Get(ctx, key, options...)) }
	}
	watchPuts := func(options ...clientv3.OpOption) operation {
		changes := sync.OnceValue(func() clientv3.WatchChan {
			return c.Watch(ctx, own, append(options, clientv3.WithRev(must(c.Get(ctx, own)).Header.Revision+1))...)
		})
		return func() error {
			next := changes()
			must(c.Put(ctx, own, value))
			change := <-next
			return change.Err()
		}
	}

	leader, follower := e.byRole()
	ownSession := sync.OnceValue(func() *concurrency.Session { return must(concurrency.NewSession(c)) })
	prefix := clientv3.WithPrefix()

	return map[string]operation{
		"lease-and-revoke": func() error { return must(concurrency.NewSession(c)).Close() },
		"register-and-end": func() error {
			session := must(concurrency.NewSession(c))
			must(c.Put(ctx, own, value, clientv3.WithLease(session.Lease())))
			return session.Close()
		},

		"first-of-20000":  get(c, "jobs/", prefix, clientv3.WithLimit(1)),
		"count-20000":     get(c, "jobs/", prefix, clientv3.WithCountOnly()),
		"last-10-of-1000": get(c, "config/", prefix, clientv3.WithSort(clientv3.SortByKey, clientv3.SortDescend), clientv3.WithLimit(10)),
		"names-of-100":    get(c, "config/00100", clientv3.WithRange("config/00200"), clientv3.WithKeysOnly()),
		"stream-1000":     get(c, "config/", prefix),
		"put-and-delete-range": func() error {
			must(c.Put(ctx, own, value))
			return errorOf(c.Delete(ctx, own, clientv3.WithRange(own+"z")))
		},

		"leader-read":           get(leader, "config/00000"),
		"follower-read":         get(follower, "config/00000"),
		"member-read":           get(follower, "config/00000"),
		"nearest-eventual-read": get(follower, "config/00000", clientv3.WithSerializable()),

		"shared-lock": func() error {
			lock := recipe.NewRWMutex(ownSession(), own)
			check(lock.RLock())
			return lock.RUnlock()
		},
		"semaphore": func() error {
			lock := concurrency.NewMutex(ownSession(), own)
			check(lock.Lock(ctx))
			return lock.Unlock(ctx)
		},
		"election-term": func() error {
			election := concurrency.NewElection(ownSession(), own)
			check(election.Campaign(ctx, value))
			return election.Resign(ctx)
		},

		"update": func() error {
			return errorOf(concurrency.NewSTM(c, func(stm concurrency.STM) error {
				stm.Get(own)
				stm.Put(own, value)
				return nil
			}))
		},
		"txn-with-ttl": func() error {
			lease := must(c.Grant(ctx, int64(ttl.Seconds()))).ID
			claim := clientv3.OpPut(own+"claim", value, clientv3.WithLease(lease))
			return errorOf(c.Txn(ctx).Then(claim, clientv3.OpPut(own+"count", value)).Commit())
		},

		"open-mirror-of-1000": func() error { return openEtcdMirror(c) },
		"put-until-mirrored":  watchPuts(prefix),
		"put-until-watched":   watchPuts(clientv3.WithPrevKV()),

		"status-of-all": func() error {
			for _, m := range must(c.MemberList(ctx)).Members {
				must(c.Status(ctx, m.ClientURLs[0]))
			}
			return nil
		},
	}
}

func connectByRole(c *clientv3.Client) (leader, follower *clientv3.Client) {
	for _, endpoint := range c.Endpoints() {
		switch report := must(c.Status(ctx, endpoint)); {
		case report.Leader == report.Header.MemberId:
			leader = must(newEtcdClient(endpoint))
		case follower == nil:
			follower = must(newEtcdClient(endpoint))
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
