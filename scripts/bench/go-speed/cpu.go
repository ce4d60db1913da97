package main

import (
	"fmt"
	"os"
	"runtime"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

const costCallersMax = 16

// Each call is measured with these numbers of callers.
var costCallers = []int{1, costCallersMax}

// A cost is the CPU time of one operation, in microseconds.
type cost struct {
	Client, Members float64
}

type meter struct {
	pids []string
	turn time.Duration
}

// measure returns the costs of each call, in the order of costCallers.
func (m meter) measure(calls map[string]operation) map[string][]cost {
	costs := map[string][]cost{}
	for _, name := range callNames {
		for _, callers := range costCallers {
			// Open connections and sessions, and leave no garbage of the previous row.
			repeat(calls[name], callers, m.turn/4)
			runtime.GC()

			before := m.read()
			count := float64(repeat(calls[name], callers, 2*m.turn))
			after := m.read()

			each := cost{(after.Client - before.Client) / count, (after.Members - before.Members) / count}
			costs[name] = append(costs[name], each)
		}
	}
	return costs
}

// read returns the CPU times since the processes began.
func (m meter) read() cost {
	used := cost{Client: cpuMicroseconds(os.Getpid())}
	for _, pid := range m.pids {
		used.Members += cpuMicroseconds(must(strconv.Atoi(pid)))
	}
	return used
}

// cpuMicroseconds reads the clock that clock_getcpuclockid names on Linux. The times in /proc have steps of 10 ms.
func cpuMicroseconds(pid int) float64 {
	var used unix.Timespec
	check(unix.ClockGettime(int32(^pid<<3|2), &used))
	return float64(used.Nano()) / 1000
}

func printCosts(module, etcd map[string][]cost) {
	fmt.Println("| CPU time in µs | callers | Go module | etcd's client | ratio | with Quorate's members | with etcd's members | ratio |")
	fmt.Println("|---|---|---|---|---|---|---|---|")

	for _, name := range callNames {
		for index, callers := range costCallers {
			ours, theirs := module[name][index], etcd[name][index]
			ourTotal, theirTotal := ours.Client+ours.Members, theirs.Client+theirs.Members
			fmt.Printf("| %s | %d | %.0f | %.0f | %.2f | %.0f | %.0f | %.2f |\n",
				name, callers, ours.Client, theirs.Client, ours.Client/theirs.Client, ourTotal, theirTotal, ourTotal/theirTotal)
		}
	}
}
