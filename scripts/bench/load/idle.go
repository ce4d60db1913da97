package main

import (
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const idleMirrors = 1000

// A mirrorer is a connection that can keep a copy of a prefix.
type mirrorer interface {
	// keepMirror follows an empty prefix until the program ends.
	keepMirror(prefix string)
}

func (m module) keepMirror(prefix string) {
	must(m.client.Mirror(ctx, prefix))
}

func (e etcd) keepMirror(prefix string) {
	<-e.client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
}

// secondWithMirrors opens mirrors of keys that never change. Its operation lasts a second and writes one other key, so
// 10,000 µs of CPU time are 1 % of a core.
func secondWithMirrors(through connection) (operation, error) {
	mirrors, ok := through.(mirrorer)
	if !ok {
		return nil, fmt.Errorf("%s has no mirrors", *library)
	}

	for i := range idleMirrors {
		mirrors.keepMirror(fmt.Sprintf("idle/%d/", i))
	}

	// The last mirrors start their watches in the background.
	time.Sleep(time.Second)

	return func() error {
		defer time.Sleep(time.Second)
		return through.put("not-mirrored", nil)
	}, nil
}
