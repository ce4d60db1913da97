package main

import (
	"context"
	"fmt"
	"log"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"quorate.invalid/quorate"
)

const callersMax = 64

// An operation is what one caller repeats.
type operation func(caller int) error

type workload struct {
	name         string
	callers      []int
	module, etcd operation
}

// compareRates lets the two clients take turns on the same members, so that noise affects both.
func compareRates(module *quorate.Client, etcd *clientv3.Client, rounds int, duration time.Duration) {
	fmt.Println("| operations per second (medians) | callers | Go module | etcd's client | ratio | middle half of the ratios |")
	fmt.Println("|---|---|---|---|---|---|")
	for _, w := range workloads(module, etcd) {
		for _, callers := range w.callers {
			// The first turns open connections and sessions.
			rate(w.module, callers, duration)
			rate(w.etcd, callers, duration)

			var ours, theirs, ratios []float64
			for round := range rounds {
				ours = append(ours, rate(w.module, callers, duration))
				theirs = append(theirs, rate(w.etcd, callers, duration))
				ratios = append(ratios, ours[round]/theirs[round])
			}
			fmt.Printf("| %s | %d | %.0f | %.0f | %.2f | %.2f to %.2f |\n",
				w.name, callers, quartile(ours, 2), quartile(theirs, 2),
				quartile(ratios, 2), quartile(ratios, 1), quartile(ratios, 3))
		}
	}
}

func workloads(module *quorate.Client, etcd *clientv3.Client) []workload {
	ctx := context.Background()
	value := strings.Repeat("x", 100)
	key := func(caller int) string { return fmt.Sprint("keys/", caller) }

	// Each of etcd's callers keeps one session, which is the fastest way to use its mutex. The module grants and
	// revokes a lease in every cycle.
	sessions := openSessions(etcd, callersMax)
	lockCycle := func(name string, callers []int, lockOf func(caller int) string) workload {
		return workload{
			name:    name,
			callers: callers,
			module: func(caller int) error {
				return must(module.Lock(ctx, lockOf(caller))).Unlock(ctx)
			},
			etcd: func(caller int) error {
				mutex := concurrency.NewMutex(sessions[caller], lockOf(caller))
				if err := mutex.Lock(ctx); err != nil {
					return err
				}
				return mutex.Unlock(ctx)
			},
		}
	}

	both := []int{1, callersMax}
	return []workload{
		{
			name:    "put",
			callers: both,
			module:  func(caller int) error { return errorOf(module.Put(ctx, key(caller), value)) },
			etcd:    func(caller int) error { return errorOf(etcd.Put(ctx, key(caller), value)) },
		},
		{
			name:    "linearizable get",
			callers: both,
			module:  func(caller int) error { return errorOf(module.Get(ctx, key(caller))) },
			etcd:    func(caller int) error { return errorOf(etcd.Get(ctx, key(caller))) },
		},
		lockCycle("lock cycle, a lock for each caller", both, func(caller int) string { return fmt.Sprint("locks/", caller) }),
		lockCycle("lock cycle, one lock for all", []int{callersMax}, func(int) string { return "locks/all" }),
	}
}

func openSessions(etcd *clientv3.Client, count int) (sessions []*concurrency.Session) {
	for range count {
		sessions = append(sessions, must(concurrency.NewSession(etcd)))
	}
	return sessions
}

// rate returns the operations per second, including those that are in progress when the time is up.
func rate(op operation, callers int, duration time.Duration) float64 {
	began := time.Now()
	count := repeat(op, callers, duration)
	return float64(count) / time.Since(began).Seconds()
}

// repeat runs op on each caller until the time is up, and returns the number of operations.
func repeat(op operation, callers int, duration time.Duration) int64 {
	var count atomic.Int64
	var group sync.WaitGroup
	began := time.Now()

	for caller := range callers {
		group.Go(func() {
			for time.Since(began) < duration {
				if err := op(caller); err != nil {
					log.Fatal(err)
				}
				count.Add(1)
			}
		})
	}
	group.Wait()
	return count.Load()
}

// quartile returns the first, second or third quartile. The second is the median.
func quartile(values []float64, which int) float64 {
	return slices.Sorted(slices.Values(values))[len(values)*which/4]
}
