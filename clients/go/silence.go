package quorate

import "time"

// This file decides when a member is late or silent. It reads no clock and does no I/O, and its times are uptimes.

const (
	// hedgeDelay is how long a lane may go without a response before one of its calls also asks another member. It
	// doubles, up to hedgeDelayMax, each time that the member turns out to be merely slow.
	hedgeDelay    = 200 * time.Millisecond
	hedgeDelayMax = 800 * time.Millisecond

	// After this long without such a false alarm, hedgeDelay applies again.
	hedgeMemory = 10 * time.Second

	// probeTime is how long a connection may take to respond to a probe before it counts as silent. It doubles with
	// each such verdict, up to probeTimeMax, in case the member or the link is only slow.
	probeTime    = time.Second
	probeTimeMax = 4 * time.Second

	// After this long without such a verdict, probeTime applies again.
	probeMemory = time.Minute

	// probeInterval is the least time between two probes.
	probeInterval = 500 * time.Millisecond
)

// A hedgeJudge decides when a lane of one member is late.
type hedgeJudge struct {
	delay   time.Duration
	grownAt int64

	hedges   int // since the member's last response
	hedgedAt int64
}

// isDue reports whether a call should hedge, if the member has made no progress since quietSince. allowance is the time
// that the calls take in any case.
func (j *hedgeJudge) isDue(now, quietSince, answeredAt int64, allowance time.Duration) bool {
	if j.delay == 0 || time.Duration(now-j.grownAt) > hedgeMemory {
		j.delay = hedgeDelay
	}
	if j.hedges > 0 && answeredAt > j.hedgedAt && time.Duration(answeredAt-j.hedgedAt) < hedgeMemory {
		j.delay, j.grownAt = min(2*j.delay, hedgeDelayMax), now
	}
	if quietSince > j.hedgedAt {
		j.hedges = 0
	}

	if j.hedges == 0 {
		return time.Duration(now-quietSince) >= j.delay+allowance
	}
	return time.Duration(now-j.hedgedAt) >= min(j.delay<<min(j.hedges-1, 2), hedgeDelayMax)
}

func (j *hedgeJudge) noteHedge(now int64) {
	j.hedges++
	j.hedgedAt = now
}

// A probeJudge decides whether a connection is silent. A firewall can drop all connections at once, and gRPC's pings
// would notice that only after a lease has expired.
type probeJudge struct {
	probedAt int64
	timeout  time.Duration
	silentAt int64
}

type probeStep uint8

const (
	keepWaiting probeStep = iota
	sendProbe
	declareSilent
)

// next returns what to do about a connection whose last byte arrived at heardAt. Any byte disproves silence. allowance
// is the time that a probe may spend behind the client's own uploads.
func (j *probeJudge) next(now, heardAt int64, isOverdue bool, allowance time.Duration) probeStep {
	if j.silentAt == 0 || time.Duration(now-j.silentAt) > probeMemory {
		j.timeout = probeTime
	}

	sinceProbe := time.Duration(now - j.probedAt)
	switch {
	case j.isProbing(heardAt) && sinceProbe >= j.timeout+allowance:
		j.timeout, j.silentAt = min(2*j.timeout, probeTimeMax), now
		return declareSilent

	case !j.isProbing(heardAt) && isOverdue && time.Duration(now-heardAt) >= hedgeDelay && sinceProbe >= probeInterval:
		j.probedAt = now
		return sendProbe
	}
	return keepWaiting
}

func (j *probeJudge) isProbing(heardAt int64) bool {
	return j.probedAt > max(heardAt, j.silentAt)
}
