package main

import (
	"os"
	"sync"
	"time"
)

const (
	crowdSize = 1000

	// The callers of a crowd are idle for long, and their renewals are not what its workload measures.
	crowdTTL = 10 * time.Minute
)

// A crowd is a workload in which one event involves many callers, such as the holders of a lock.
type crowd struct {
	event operation
	// settle is how long the work that an event has set off is still counted.
	settle time.Duration
	// reset, if set, undoes an event. It is not measured.
	reset operation
}

// A gatherer is a connection that has the workloads of crowds_module.go and crowds_etcd.go.
type gatherer interface {
	// crowds returns functions that set up the workloads, by name. No other workload uses keys that start with own.
	crowds(own string) map[string]func() crowd
}

// measureCrowd repeats an event for the duration, but at least once. Its first one serves as the warm-up.
func measureCrowd(c crowd) report {
	servers := serverProcesses()
	var latencies []time.Duration
	var serverCPU, clientCPU, busy time.Duration

	c.run()
	for end := time.Now().Add(*duration); len(latencies) == 0 || time.Now().Before(end); {
		if c.reset != nil {
			check(c.reset())
			time.Sleep(c.settle)
		}

		serverBefore, clientBefore := cpuTime(servers...), cpuTime(os.Getpid())
		latency := c.run()
		serverCPU += cpuTime(servers...) - serverBefore
		clientCPU += cpuTime(os.Getpid()) - clientBefore

		latencies = append(latencies, latency)
		busy += latency
	}

	if c.reset != nil {
		check(c.reset())
	}
	return summarize(latencies, busy, serverCPU, clientCPU)
}

// run returns the latency of one event, once that has settled.
func (c crowd) run() time.Duration {
	start := time.Now()
	check(c.event())
	latency := time.Since(start)

	time.Sleep(c.settle)
	return latency
}

// sharedLockCrowd has each caller take a lock with lock, which returns its release. The Go module watches a holder's key
// after a second, which counts too.
func sharedLockCrowd(lock func() operation) crowd {
	unlocks := make([]operation, crowdSize)
	return crowd{
		event:  func() error { return allAtOnce(func(caller int) { unlocks[caller] = lock() }) },
		settle: 1500 * time.Millisecond,
		reset:  func() error { return allAtOnce(func(caller int) { check(unlocks[caller]()) }) },
	}
}

// standbyCrowd has observe start each observer, and return once that knows the leader. Then a standby keeps joining the
// election and leaving it.
func standbyCrowd(observe func(), restartStandby operation) crowd {
	check(allAtOnce(func(int) { observe() }))
	time.Sleep(time.Second)
	return crowd{event: restartStandby, settle: 100 * time.Millisecond}
}

func allAtOnce(call func(caller int)) error {
	var callers sync.WaitGroup
	for caller := range crowdSize {
		callers.Go(func() { call(caller) })
	}
	callers.Wait()
	return nil
}
