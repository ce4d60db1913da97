package quorate

import (
	"container/list"
	"context"
	"sync"
	"time"
)

const (
	// Writes up to this size, such as those of locks, never wait. The window of the session bounds their sum.
	smallWriteBytesMax = 2 << 10

	// flightTime is how long the writes in flight should take.
	flightTime = time.Second

	// The lowest bound is also the first, and takes two seconds on a link of 2 Mbit/s. The highest fits into the
	// smallest memory budget that a member can have.
	flightBytesMin = 512 << 10
	flightBytesMax = 4 << 20
)

// uploads bounds the bytes of a client's large writes in flight. A renewal arrives only after the bytes that are ahead
// of it, so the client sends only what the cluster acknowledges in about a second. Further writes wait in order.
type uploads struct {
	mutex   sync.Mutex
	bytes   int
	fitted  int           // the bytes that the cluster has lately acknowledged per flightTime
	took    time.Duration // how long the last acknowledged write took
	waiting list.List     // of *upload
}

type upload struct {
	bytes    int
	load     int // the bytes in flight when it began, including its own; 0 while it waits
	admitted chan struct{}
}

// admit waits until a write of this size may be sent. The caller must call finish when the write has ended.
func (u *uploads) admit(ctx context.Context, bytes int) (finish func(isAcknowledged bool), err error) {
	if bytes <= smallWriteBytesMax {
		return func(bool) {}, nil
	}

	arrived := time.Now()
	own := &upload{bytes: bytes, admitted: make(chan struct{})}
	u.mutex.Lock()
	position := u.waiting.PushBack(own)
	u.admitWaiting()
	u.mutex.Unlock()

	select {
	case <-own.admitted:
	case <-ctx.Done():
	}

	began := time.Now()
	finish = func(isAcknowledged bool) {
		u.mutex.Lock()
		defer u.mutex.Unlock()

		if isAcknowledged {
			u.took = time.Since(began) + 1
			u.fitted = int(min(float64(own.load)*float64(flightTime)/float64(u.took), flightBytesMax))
		}
		if own.load > 0 {
			u.bytes -= bytes
		}
		u.waiting.Remove(position)
		u.admitWaiting()
	}

	if ctx.Err() != nil || u.isTooLate(ctx, arrived) {
		finish(false)
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return finish, nil
}

// isTooLate reports whether a write has waited for most of its time, and would not finish in the rest. Under a lasting
// overload, every write would otherwise be sent just before its deadline, and end with an unknown outcome.
func (u *uploads) isTooLate(ctx context.Context, arrived time.Time) bool {
	u.mutex.Lock()
	defer u.mutex.Unlock()

	deadline, ok := ctx.Deadline()
	return ok && time.Until(deadline) < min(time.Since(arrived), 2*min(u.took, flightTime))
}

// admitWaiting admits a write of any size while the bytes are below the bound. It needs the mutex.
func (u *uploads) admitWaiting() {
	for u.waiting.Len() > 0 && u.bytes < u.bound() {
		next := u.waiting.Remove(u.waiting.Front()).(*upload)
		u.bytes += next.bytes
		next.load = u.bytes
		close(next.admitted)
	}
}

func (u *uploads) bound() int {
	return max(u.fitted, flightBytesMin)
}

// drainTime returns twice the time that the writes in flight should take.
func (u *uploads) drainTime() time.Duration {
	u.mutex.Lock()
	defer u.mutex.Unlock()

	return 2 * flightTime * time.Duration(u.bytes) / time.Duration(u.bound())
}
