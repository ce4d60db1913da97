package quorate

import (
	"testing"
	"time"
)

// at returns the uptime of a moment in a transcript.
func at(ms int) int64 {
	return int64(time.Hour + time.Duration(ms)*time.Millisecond)
}

// hedgesUntil returns the moments at which a lane hedges, if its member last responded at from.
func hedgesUntil(j *hedgeJudge, from, until int, allowance time.Duration) (moments []int) {
	for ms := from; ms <= until; ms += 100 {
		if j.isDue(at(ms), at(from), at(from), allowance) {
			j.noteHedge(at(ms))
			moments = append(moments, ms)
		}
	}
	return moments
}

func TestASlowMemberGetsMorePatienceForAWhile(t *testing.T) {
	var j hedgeJudge
	equal(t, hedgesUntil(&j, 0, 2500, 0), []int{200, 400, 800, 1600, 2400})
	equal(t, hedgesUntil(&j, 2600, 3000, 0), []int{3000})
	equal(t, hedgesUntil(&j, 3100, 4000, 0), []int{3900})

	equal(t, hedgesUntil(&j, 20_000, 20_200, 0), []int{20_200})
	equal(t, hedgesUntil(&j, 40_000, 41_200, time.Second), []int{41_200})
}

func TestOnlyAConnectionWithoutAnyByteIsSilent(t *testing.T) {
	var j probeJudge
	equal(t, j.next(at(5000), at(0), false, 0), keepWaiting)

	equal(t, j.next(at(5200), at(0), true, 0), sendProbe)
	equal(t, j.next(at(6200), at(6100), true, 0), keepWaiting)

	equal(t, j.next(at(6300), at(6100), true, 0), sendProbe)
	equal(t, j.next(at(7300), at(6100), true, time.Second), keepWaiting)
	equal(t, j.next(at(7300), at(6100), false, 0), declareSilent)

	// The next probe gets twice as long.
	equal(t, j.next(at(7600), at(7400), true, 0), sendProbe)
	equal(t, j.next(at(9500), at(7400), true, 0), keepWaiting)
	equal(t, j.next(at(9600), at(7400), true, 0), declareSilent)
}
