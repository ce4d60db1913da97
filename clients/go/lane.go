package quorate

import "sync/atomic"

// A lane is a group of calls that succeed and fail together. Lanes are judged and paced apart: a member that is cut off
// still serves local reads, and renewals must not wait for other calls.
type lane uint8

const (
	leaderLane  lane = iota // writes, and reads that need the leader
	localLane               // calls that any member answers by itself
	renewalLane             // renewals of leases
	loginLane               // logins, which are slow on purpose
	laneCount
)

// A backlog tracks the attempts of one lane that wait for one member. Its times are uptimes.
type backlog struct {
	count       atomic.Int64
	owedSince   atomic.Int64 // the start of the wait for the next response
	answeredAt  atomic.Int64
	abandonedAt atomic.Int64 // when a caller last gave up, if no response has arrived since

	// hedges lets one waiting call at a time ask another member too, so that a slow cluster gets little extra load.
	hedges chan struct{}

	// overtaken tells all waiting calls to ask another member, because that has worked for one of them.
	overtaken signal
}

func (b *backlog) begin() {
	// Callers with short deadlines never wait for long, but their waits add up.
	if b.count.Add(1) == 1 && !isRecent(b.abandonedAt.Load(), hedgeDelay) {
		b.owedSince.Store(uptime())
	}
}

// end records the end of an attempt. A failure that calls for another member is not progress.
func (b *backlog) end(failure *Error, isAbandoned bool) {
	switch {
	case failure == nil || failure.remedy != retry:
		b.noteAnswer()
	case isAbandoned:
		b.abandonedAt.Store(uptime())
	}
	b.count.Add(-1)
}

func (b *backlog) noteAnswer() {
	now := uptime()
	b.owedSince.Store(now)
	b.answeredAt.Store(now)
	b.abandonedAt.Store(0)
}
