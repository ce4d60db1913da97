package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// The rows of the table of CPU times. calls_module.go and calls_etcd.go have an operation for each.
const (
	leaseCycle     = "lease and revoke"
	registerCycle  = "register and end"
	nextJob        = "first of 20,000 keys"
	countJobs      = "count 20,000 keys"
	lastKeys       = "last 10 of 1,000 keys"
	keysOfRange    = "range of 100, keys only"
	streamKeys     = "stream 1,000 keys"
	deleteRange    = "put and delete a range"
	leaderRead     = "leader read"
	followerRead   = "follower read"
	memberRead     = "read from one member"
	nearestRead    = "nearest eventual read"
	sharedCycle    = "shared lock cycle"
	semaphoreCycle = "semaphore cycle"
	electionTerm   = "election term"
	update         = "update"
	mixedTxn       = "transaction with one TTL"
	openMirror     = "open a mirror of 1,000 keys"
	mirroredPut    = "put until a mirror has it"
	watchedPut     = "put until a watch has both values"
	status         = "status of all members"
)

var callNames = []string{
	leaseCycle, registerCycle, nextJob, countJobs, lastKeys, keysOfRange, streamKeys, deleteRange,
	leaderRead, followerRead, memberRead, nearestRead, sharedCycle, semaphoreCycle, electionTerm,
	update, mixedTxn, openMirror, mirroredPut, watchedPut, status,
}

const ttl = time.Minute

var (
	ctx   = context.Background()
	value = strings.Repeat("x", 100)
)

// own returns a key or a prefix that no other caller or row uses.
func own(row string, caller int) string {
	return fmt.Sprintf("%s/%d/", row, caller)
}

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

// perCaller returns a function that gives each caller its own value, which is made on first use.
func perCaller[T any](open func(caller int) T) func(caller int) T {
	values := make([]*T, costCallersMax)
	return func(caller int) T {
		if values[caller] == nil {
			values[caller] = new(open(caller))
		}
		return *values[caller]
	}
}
