package quorate

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// burst starts 400 writes of 50 kB over one link, with a round trip of 100 ms. It returns how many were sent.
func burst(t *testing.T, bytesPerSecond time.Duration, timeout time.Duration) int64 {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()

	var u uploads
	var sent atomic.Int64
	var writers sync.WaitGroup
	link := make(chan struct{}, 1)
	for range 400 {
		writers.Go(func() {
			finish, err := u.admit(ctx, 50_000)
			if err != nil {
				return
			}
			began := time.Now()
			sent.Add(1)

			link <- struct{}{}
			time.Sleep(time.Second * 50_000 / bytesPerSecond)
			<-link
			time.Sleep(100 * time.Millisecond)

			if took := time.Since(began); took > 2500*time.Millisecond || ctx.Err() != nil {
				t.Errorf("a write was in flight for %v, and its context says: %v", took, ctx.Err())
			}
			finish(true)
		})
	}
	writers.Wait()
	return sent.Load()
}

func TestABurstFillsALinkOfAnySpeedAndKeepsItsQueueShort(t *testing.T) {
	for _, bytesPerSecond := range []time.Duration{250_000, 1_250_000, 25_000_000} {
		synctest.Test(t, func(t *testing.T) {
			equal(t, burst(t, bytesPerSecond, time.Second*20_000_000/bytesPerSecond+3*time.Second), 400)
		})
	}
}

func TestWritesThatWouldBeLateAreNotSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if sent := burst(t, 1_250_000, 5*time.Second); sent < 80 || sent > 125 {
			t.Errorf("%d writes were sent", sent)
		}
	})
}
