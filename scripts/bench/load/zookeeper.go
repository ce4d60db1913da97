package main

import (
	"time"

	"github.com/go-zookeeper/zk"
)

const (
	sessionTimeout = 30 * time.Second
	anyVersion     = -1
)

type zooKeeper struct{ session *zk.Conn }

func connectToZooKeeper(endpoint string) (connection, error) {
	session, _, err := zk.Connect([]string{endpoint}, sessionTimeout, zk.WithLogInfo(false))
	return zooKeeper{session}, err
}

func (z zooKeeper) create(key string, value []byte) error {
	_, err := z.session.Create("/"+key, value, zk.FlagPersistent, zk.WorldACL(zk.PermAll))
	return err
}

func (z zooKeeper) put(key string, value []byte) error {
	_, err := z.session.Set("/"+key, value, anyVersion)
	return err
}

// get is not linearizable, because a sync asks no quorum. A deposed leader can answer it.
func (z zooKeeper) get(key string) ([]byte, error) {
	if _, err := z.session.Sync("/" + key); err != nil {
		return nil, err
	}
	return z.localGet(key)
}

func (z zooKeeper) localGet(key string) ([]byte, error) {
	value, _, err := z.session.Get("/" + key)
	return value, err
}

func (z zooKeeper) lockCycle(name string) (operation, error) {
	lock := zk.NewLock(z.session, "/"+name, zk.WorldACL(zk.PermAll))
	return func() error {
		if err := lock.Lock(); err != nil {
			return err
		}
		return lock.Unlock()
	}, nil
}
