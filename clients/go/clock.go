package quorate

import (
	"context"
	"time"
)

var processStart = time.Now()

// uptime returns the monotonic time in nanoseconds, which fits into an atomic variable. Zero stands for "never".
func uptime() int64 {
	return int64(time.Since(processStart)) + 1
}

// isRecent reports whether less than limit has passed since the given uptime.
func isRecent(then int64, limit time.Duration) bool {
	return then != 0 && uptime()-then < int64(limit)
}

func milliseconds(count uint64) time.Duration {
	return time.Duration(count) * time.Millisecond
}

// sleep returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
