package main

import (
	"bytes"
	"os"
	"strconv"
	"time"
)

// tick is the unit of the times in /proc.
const tick = 10 * time.Millisecond

// cpuTime returns the sum of the user and system times of these processes.
func cpuTime(pids ...string) time.Duration {
	var total time.Duration
	for _, pid := range pids {
		// The fields follow the name of the process, which is in parentheses and may contain spaces.
		stat := must(os.ReadFile("/proc/" + pid + "/stat"))
		fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])

		user := must(strconv.Atoi(string(fields[11])))
		system := must(strconv.Atoi(string(fields[12])))
		total += time.Duration(user+system) * tick
	}
	return total
}
