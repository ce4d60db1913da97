package main

import (
	"context"
	"iter"

	"quorate.invalid/quorate"
)

func moduleCalls(c *quorate.Client) map[string]operation {
	list := func(prefix string, options ...quorate.ReadOption) operation {
		return func(int) error { return errorOf(c.List(ctx, prefix, options...)) }
	}
	get := func(route quorate.Route, level quorate.Level) operation {
		return func(int) error {
			return errorOf(c.Get(ctx, "config/00000", quorate.WithRoute(route), quorate.WithLevel(level)))
		}
	}
	lockCycle := func(row string, mode quorate.LockOption) operation {
		return func(caller int) error { return must(c.Lock(ctx, own(row, caller), mode)).Unlock(ctx) }
	}

	var follower uint64
	for _, m := range must(c.Status(ctx)) {
		if m.Role == "follower" {
			follower = m.ID
		}
	}

	snapshots := perCaller(func(caller int) func() (quorate.Snapshot, error, bool) {
		next, _ := iter.Pull2(must(c.Mirror(ctx, own(mirroredPut, caller))).Changes(ctx))
		return next
	})
	changes := perCaller(func(caller int) func() (quorate.WatchResponse, error, bool) {
		key := own(watchedPut, caller)
		next, _ := iter.Pull2(c.Watch(ctx, key, must(c.Get(ctx, key)).Revision+1, quorate.WithPrevKV()))
		return next
	})

	return map[string]operation{
		leaseCycle:    func(int) error { return must(c.Lease(ctx, ttl)).Revoke(ctx) },
		registerCycle: func(caller int) error { return must(c.Register(ctx, own(registerCycle, caller), value, ttl)).End(ctx) },

		nextJob:     list("jobs/", quorate.WithLimit(1)),
		countJobs:   func(int) error { return errorOf(c.Count(ctx, "jobs/")) },
		lastKeys:    list("config/", quorate.WithDescending(), quorate.WithLimit(10)),
		keysOfRange: list("config/", quorate.WithRange("config/00100", "config/00200"), quorate.WithKeysOnly()),
		streamKeys: func(int) error {
			for _, err := range c.Stream(ctx, "config/") {
				check(err)
			}
			return nil
		},
		deleteRange: func(caller int) error {
			key := own(deleteRange, caller)
			must(c.Put(ctx, key, value))
			return errorOf(c.DeleteRange(ctx, key, key+"z"))
		},

		leaderRead:   get(quorate.RouteLeader, quorate.Linearizable),
		followerRead: get(quorate.RouteFollower, quorate.Linearizable),
		memberRead:   get(quorate.RouteMember(follower), quorate.Linearizable),
		nearestRead:  get(quorate.RouteNearest, quorate.Eventual),

		sharedCycle:    lockCycle(sharedCycle, quorate.WithShared()),
		semaphoreCycle: lockCycle(semaphoreCycle, quorate.WithPermits(4)),
		electionTerm: func(caller int) error {
			return c.Elect(ctx, own(electionTerm, caller), value, func(context.Context, *quorate.Leadership) error { return nil })
		},

		update: func(caller int) error {
			return errorOf(c.Update(ctx, own(update, caller), func(quorate.KeyValue, bool) (string, error) { return value, nil }))
		},
		mixedTxn: func(caller int) error {
			key := own(mixedTxn, caller)
			puts := []quorate.Op{quorate.OpPut(key+"claim", value).WithTTL(ttl), quorate.OpPut(key+"count", value)}
			return errorOf(c.Txn(ctx, quorate.Txn{Then: puts}))
		},

		openMirror: func(int) error { return must(c.Mirror(ctx, "config/")).Close() },
		mirroredPut: func(caller int) error {
			next := snapshots(caller)
			for put := must(c.Put(ctx, own(mirroredPut, caller), value)); ; {
				if snapshot, err, _ := next(); err != nil || snapshot.Revision() >= put.Revision {
					return err
				}
			}
		},
		watchedPut: func(caller int) error {
			next := changes(caller)
			must(c.Put(ctx, own(watchedPut, caller), value))
			_, err, _ := next()
			return err
		},

		status: func(int) error { return errorOf(c.Status(ctx)) },
	}
}
