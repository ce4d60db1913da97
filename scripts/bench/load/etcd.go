package main

import (
	"context"
	"fmt"
	"strings"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

type etcd struct {
	client *clientv3.Client
	// byRole returns a client of only the leader, and one of only a follower.
	byRole func() (leader, follower *clientv3.Client)
}

func connectToEtcd(endpoints string) (connection, error) {
	client, err := newEtcdClient(endpoints)
	byRole := sync.OnceValues(func() (leader, follower *clientv3.Client) { return connectByRole(client) })
	return etcd{client, byRole}, err
}

func newEtcdClient(endpoints string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{Endpoints: strings.Split(endpoints, ","), Logger: zap.NewNop()})
}

func (e etcd) create(key string, value []byte) error {
	return e.put(key, value)
}

func (e etcd) put(key string, value []byte) error {
	_, err := e.client.Put(context.Background(), key, string(value))
	return err
}

// get is linearizable.
func (e etcd) get(key string) ([]byte, error) {
	return e.read(key)
}

func (e etcd) localGet(key string) ([]byte, error) {
	return e.read(key, clientv3.WithSerializable())
}

func (e etcd) read(key string, options ...clientv3.OpOption) ([]byte, error) {
	answer, err := e.client.Get(context.Background(), key, options...)
	if err != nil {
		return nil, err
	}
	if len(answer.Kvs) == 0 {
		return nil, fmt.Errorf("%s does not exist", key)
	}
	return answer.Kvs[0].Value, nil
}

// lockCycle uses one lease for all cycles.
func (e etcd) lockCycle(name string) (operation, error) {
	session, err := concurrency.NewSession(e.client)
	if err != nil {
		return nil, err
	}

	mutex := concurrency.NewMutex(session, name)
	return func() error {
		if err := mutex.Lock(context.Background()); err != nil {
			return err
		}
		return mutex.Unlock(context.Background())
	}, nil
}
