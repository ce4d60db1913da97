package main

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	recipe "go.etcd.io/etcd/client/v3/experimental/recipes"
)

// crowds has no semaphore, because etcd's client has none. Each holder and standby opens a session, as each of the
// module's gets a lease.
func (e etcd) crowds(own string) map[string]func() crowd {
	return map[string]func() crowd{
		"shared-lock-of-1000": func() crowd {
			return sharedLockCrowd(func() operation {
				session := e.newCrowdSession()
				check(recipe.NewRWMutex(session, own).RLock())
				return session.Close
			})
		},

		"standby-of-1000-observers": func() crowd {
			election := concurrency.NewElection(e.newCrowdSession(), own)
			check(election.Campaign(ctx, value))
			return standbyCrowd(func() { <-election.Observe(ctx) }, func() error { return e.restartStandby(own) })
		},
	}
}

func (e etcd) newCrowdSession() *concurrency.Session {
	return must(concurrency.NewSession(e.client, concurrency.WithTTL(int(crowdTTL.Seconds()))))
}

func (e etcd) restartStandby(name string) error {
	campaign, stop := context.WithCancel(ctx)
	go func() {
		for must(e.client.Get(ctx, name+"/", clientv3.WithPrefix(), clientv3.WithCountOnly())).Count < 2 {
			time.Sleep(5 * time.Millisecond)
		}
		stop()
	}()

	session := e.newCrowdSession()
	if err := concurrency.NewElection(session, name).Campaign(campaign, value); campaign.Err() == nil {
		return err
	}
	return session.Close()
}
