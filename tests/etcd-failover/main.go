// Command etcd-failover checks the watches and locks of etcd's Go client while the leader of a new
// Quorate cluster is killed again and again. The first violation ends it with exit code 1.
// Run it with `make etcd-failover`; docs/testing.md lists the checks.
package main

import (
	"context"
	"flag"
	"log"
	"strings"
	"sync"
	"time"
)

const (
	writerCount  = 8
	watcherCount = 4
	holderCount  = 4
	killInterval = 5 * time.Second

	// A run is void unless half of its rounds have this many acknowledged writes and lock
	// acquisitions. A round is the time from one kill to the next.
	roundWritesMin       = 100
	roundAcquisitionsMin = 3
)

func main() {
	dir := flag.String("dir", "", "directory of a cluster that scripts/cluster.sh has started")
	endpoints := flag.String("endpoints", "", "client addresses of the members, in the order of their ids")
	duration := flag.Duration("duration", time.Minute, "duration of the load")
	flag.Parse()
	log.SetFlags(log.Ltime)
	run(newCluster(*dir, strings.Split(*endpoints, ",")), *duration)
	log.Print("passed")
}

func run(cluster *cluster, duration time.Duration) {
	firstRevision := cluster.revision() + 1
	var watchers []*watcher
	for id := range watcherCount {
		watchers = append(watchers, startWatcher(id, cluster.connect(), firstRevision))
	}

	ctx, stop := context.WithCancel(context.Background())
	writes, lock := newWriteLog(), &checkedLock{}
	var load sync.WaitGroup
	for id := range writerCount {
		load.Go(func() { writes.runWriter(ctx, id, cluster.connect()) })
	}
	for range holderCount {
		load.Go(func() { lock.runHolder(ctx, cluster.connect()) })
	}
	busyRounds := killLeaders(cluster, duration, writes, lock)
	stop()
	load.Wait()

	events := agreedEvents(watchers, cluster.revision())
	log.Printf("%d watchers received the same %d events", watcherCount, len(events))
	writes.check(events)
	log.Printf("the lock was acquired %d times", lock.acquisitions.Load())
	if needed := max(2, int(duration/killInterval)/2); busyRounds < needed {
		log.Fatalf("void run: %d kills were followed by enough writes and locks, %d are needed", busyRounds, needed)
	}
}

// killLeaders kills the leader once in each round. It returns the number of rounds in which the
// clients made enough progress.
func killLeaders(cluster *cluster, duration time.Duration, writes *writeLog, lock *checkedLock) (busyRounds int) {
	ticks := time.Tick(killInterval)
	<-ticks
	for round := range int(duration / killInterval) {
		leader := cluster.leader()
		cluster.control("kill", leader)
		writesBefore, acquisitionsBefore := writes.acknowledged.Load(), lock.acquisitions.Load()
		time.Sleep(downtime)
		cluster.control("restart", leader)
		<-ticks
		written := writes.acknowledged.Load() - writesBefore
		acquired := lock.acquisitions.Load() - acquisitionsBefore
		log.Printf("round %d: killed member %d, then %d writes and %d locks", round+1, leader, written, acquired)
		if written >= roundWritesMin && acquired >= roundAcquisitionsMin {
			busyRounds++
		}
	}
	return busyRounds
}
