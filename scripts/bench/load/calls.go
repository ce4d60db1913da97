package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const ttl = time.Minute

var (
	ctx   = context.Background()
	value = strings.Repeat("x", 100)
)

// fillStore writes the keys that the listings read. Both stores serve etcd's API.
func fillStore(etcd *clientv3.Client) {
	for prefix, count := range map[string]int{"jobs/": 20_000, "config/": 1000} {
		for first := 0; first < count; first += 100 {
			var puts []clientv3.Op
			for i := range 100 {
				puts = append(puts, clientv3.OpPut(fmt.Sprintf("%s%05d", prefix, first+i), value))
			}
			must(etcd.Txn(ctx).Then(puts...).Commit())
		}
	}
}
