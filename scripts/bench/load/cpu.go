package main

import (
	"time"

	"golang.org/x/sys/unix"
)

// cpuTime returns the CPU time of these processes. It reads the clock that clock_getcpuclockid names on Linux, because
// the times in /proc have steps of 10 ms.
func cpuTime(pids ...int) time.Duration {
	var total time.Duration
	for _, pid := range pids {
		var used unix.Timespec
		check(unix.ClockGettime(int32(^pid<<3|2), &used))
		total += time.Duration(used.Nano())
	}
	return total
}
