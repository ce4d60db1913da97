package main

import (
	"context"
	"errors"
	"log"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	lockName = "lock"
	holdTime = 50 * time.Millisecond

	// leaseSeconds is much longer than recoveryTimeout, so no lease may expire during a run.
	leaseSeconds = 60
)

// A checkedLock counts the holders of a concurrency.Mutex in memory, independently of the cluster.
type checkedLock struct {
	holders      atomic.Int64
	lastToken    atomic.Int64
	acquisitions atomic.Int64
}

// runHolder competes for the lock until the context ends. After an error it uses a new lease, and
// so a new key: an unlock with an unknown outcome could still delete the old key.
func (l *checkedLock) runHolder(ctx context.Context, client *clientv3.Client) {
	for ctx.Err() == nil {
		lease := retry("grant a lease", func(ctx context.Context) (*clientv3.LeaseGrantResponse, error) {
			return client.Grant(ctx, leaseSeconds)
		})
		session, err := concurrency.NewSession(client, concurrency.WithLease(lease.ID))
		if err != nil {
			log.Fatalf("cannot keep a lease alive: %v", err)
		}
		l.lockUntilError(ctx, session)
		session.Orphan()
		revoke(client, lease.ID)
	}
}

func (l *checkedLock) lockUntilError(ctx context.Context, session *concurrency.Session) {
	mutex := concurrency.NewMutex(session, lockName)
	for mutex.Lock(ctx) == nil {
		l.hold(session.Client(), mutex.Key())
		if mutex.Unlock(ctx) != nil {
			return
		}
	}
}

// hold is the critical section. Its read needs a leader, so the lock stays held through an election.
func (l *checkedLock) hold(client *clientv3.Client, key string) {
	if l.holders.Add(1) > 1 {
		log.Fatalf("violation: %s acquired the lock while another client held it", key)
	}
	defer l.holders.Add(-1)
	l.acquisitions.Add(1)
	time.Sleep(holdTime)

	found := get(client, key).Kvs
	if len(found) == 0 {
		log.Fatalf("violation: %s was deleted while it held the lock", key)
	}
	token := found[0].CreateRevision
	if previous := l.lastToken.Swap(token); token <= previous {
		log.Fatalf("violation: fencing token %d follows %d", token, previous)
	}
}

// revoke ends a lease, so that its key does not block the other holders.
func revoke(client *clientv3.Client, lease clientv3.LeaseID) {
	retry("revoke a lease", func(ctx context.Context) (*clientv3.LeaseRevokeResponse, error) {
		response, err := client.Revoke(ctx, lease)
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return nil, nil // An earlier attempt has succeeded.
		}
		return response, err
	})
}
