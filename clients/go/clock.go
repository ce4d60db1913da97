package quorate

import (
	"context"
	"math/rand/v2"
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

// backoff returns the pause after this many earlier pauses: up to 20 ms at first, and up to 500 ms in the end.
func backoff(pauses int) time.Duration {
	full := min(20*time.Millisecond<<min(pauses, 5), 500*time.Millisecond)
	return full/2 + rand.N(full/2)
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
