package main

import (
	"context"
	"iter"
	"sync"

	"quorate.invalid/quorate"
)

func (m module) calls(own string) map[string]operation {
	c := m.client
	list := func(prefix string, options ...quorate.ReadOption) operation {
		return func() error { return errorOf(c.List(ctx, prefix, options...)) }
	}
	get := func(route quorate.Route, level quorate.Level) operation {
		return func() error {
			return errorOf(c.Get(ctx, "config/00000", quorate.WithRoute(route), quorate.WithLevel(level)))
		}
	}
	lockCycle := func(mode quorate.LockOption) operation {
		return func() error { return must(c.Lock(ctx, own, mode)).Unlock(ctx) }
	}

	var follower uint64
	for _, member := range must(c.Status(ctx)) {
		if member.Role == "follower" {
			follower = member.ID
		}
	}

	snapshots := sync.OnceValue(func() func() (quorate.Snapshot, error, bool) {
		next, _ := iter.Pull2(must(c.Mirror(ctx, own)).Changes(ctx))
		return next
	})
	changes := sync.OnceValue(func() func() (quorate.WatchResponse, error, bool) {
		next, _ := iter.Pull2(c.Watch(ctx, own, must(c.Get(ctx, own)).Revision+1, quorate.WithPrevKV()))
		return next
	})

	return map[string]operation{
		"lease-and-revoke": func() error { return must(c.Lease(ctx, ttl)).Revoke(ctx) },
		"register-and-end": func() error { return must(c.Register(ctx, own, value, ttl)).End(ctx) },

		"first-of-20000":  list("jobs/", quorate.WithLimit(1)),
		"count-20000":     func() error { return errorOf(c.Count(ctx, "jobs/")) },
		"last-10-of-1000": list("config/", quorate.WithDescending(), quorate.WithLimit(10)),
		"names-of-100":    list("config/", quorate.WithRange("config/00100", "config/00200"), quorate.WithKeysOnly()),
		"stream-1000": func() error {
			for _, err := range c.Stream(ctx, "config/") {
				check(err)
			}
			return nil
		},
		"put-and-delete-range": func() error {
			must(c.Put(ctx, own, value))
			return errorOf(c.DeleteRange(ctx, own, own+"z"))
		},

		"leader-read":           get(quorate.RouteLeader, quorate.Linearizable),
		"follower-read":         get(quorate.RouteFollower, quorate.Linearizable),
		"member-read":           get(quorate.RouteMember(follower), quorate.Linearizable),
		"nearest-eventual-read": get(quorate.RouteNearest, quorate.Eventual),

		"shared-lock": lockCycle(quorate.WithShared()),
		"semaphore":   lockCycle(quorate.WithPermits(4)),
		"election-term": func() error {
			return c.Elect(ctx, own, value, func(context.Context, *quorate.Leadership) error { return nil })
		},

		"update": func() error {
			return errorOf(c.Update(ctx, own, func(quorate.KeyValue, bool) (string, error) { return value, nil }))
		},
		"txn-with-ttl": func() error {
			puts := []quorate.Op{quorate.OpPut(own+"claim", value).WithTTL(ttl), quorate.OpPut(own+"count", value)}
			return errorOf(c.Txn(ctx, quorate.Txn{Then: puts}))
		},

		"open-mirror-of-1000": func() error { return must(c.Mirror(ctx, "config/")).Close() },
		"put-until-mirrored": func() error {
			next := snapshots()
			for put := must(c.Put(ctx, own, value)); ; {
				if snapshot, err, _ := next(); err != nil || snapshot.Revision() >= put.Revision {
					return err
				}
			}
		},
		"put-until-watched": func() error {
			next := changes()
			must(c.Put(ctx, own, value))
			_, err, _ := next()
			return err
		},

		"status-of-all": func() error { return errorOf(c.Status(ctx)) },
	}
}
