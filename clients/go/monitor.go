package quorate

import (
	"context"
	"time"

	health "google.golang.org/grpc/health/grpc_health_v1"
)

const (
	// monitorInterval is how often a monitor looks at its member while calls wait for it.
	monitorInterval = 25 * time.Millisecond

	// streamInterval is how often it looks while only streams are open.
	streamInterval = 250 * time.Millisecond

	// A stream that has been silent for streamDelay makes the monitor probe the connection. If that is alive, the stream
	// is ended only after streamSilenceMax, because a proxy may have sent it to a member that hangs.
	streamDelay      = pingInterval + 500*time.Millisecond
	streamSilenceMax = 5 * time.Second

	// A monitor that wakes this late assumes that the whole process was paused.
	pauseMin = 100 * time.Millisecond

	// A member that receives an upload reports that with each window of flow control. A window takes this long on a
	// link of 2 Mbit/s.
	windowTime = 2 * time.Second

	// loginTime allows for the check of a password. Members count the failures, so a login is hedged late.
	loginTime = time.Second
)

// A monitor judges one member for all calls that wait for it, so that no call needs a timer.
type monitor struct {
	client *Client
	member *member

	hedges [laneCount]hedgeJudge
	probes probeJudge
}

// run returns when the client is closed.
func (w *monitor) run() {
	for w.awaitWork() {
		w.sleep(monitorInterval, nil)
		w.judge(uptime())
	}
}

// awaitWork waits until there is something to judge. It returns false if the client is closed.
func (w *monitor) awaitWork() bool {
	m := w.member

	// Set the flag before looking, so that an attempt which begins in between sees it.
	m.isUnwatched.Store(true)
	defer m.isUnwatched.Store(false)

	s := m.socket.Load()
	isBusy := s != nil && !s.isClosed.Load() && w.probes.isProbing(s.heardAt.Load())
	for lane := range laneCount {
		isBusy = isBusy || m.backlogs[lane].count.Load() > 0
	}

	wait := time.Hour
	for range m.streams.Range {
		wait = streamInterval
		break
	}
	if !isBusy {
		w.sleep(wait, m.wakeMonitor)
	}
	return w.client.closed.Err() == nil
}

// sleep returns early if wake is notified, or the client is closed.
func (w *monitor) sleep(d time.Duration, wake <-chan struct{}) {
	began := time.Now()
	select {
	case <-time.After(d):
	case <-wake:
	case <-w.client.closed.Done():
	}

	// After a pause, the responses may be in the socket, and the client's own silence is not the member's.
	if time.Since(began) > d+pauseMin {
		time.Sleep(monitorInterval)
	}
}

func (w *monitor) judge(now int64) {
	s := w.member.socket.Load()
	var heardAt, bulkAt int64
	if s != nil {
		heardAt, bulkAt = s.heardAt.Load(), s.bulkAt.Load()
	}

	isOverdue := w.judgeStreams(now, heardAt, bulkAt)
	for lane := range laneCount {
		isOverdue = w.judgeLane(lane, now, bulkAt) || isOverdue
	}
	if s == nil || s.isClosed.Load() {
		return
	}

	switch w.probes.next(now, heardAt, isOverdue, min(w.client.uploads.drainTime(), windowTime)) {
	case sendProbe:
		w.client.spawn(w.probe)
	case declareSilent:
		w.leave()
		w.client.spawn(func() { w.client.replaceIfDead(w.member, s) })
	}
}

// judgeLane lets a call hedge if that is due, and reports whether a response is overdue.
func (w *monitor) judgeLane(lane lane, now, bulkAt int64) (isOverdue bool) {
	m, b, judge := w.member, &w.member.backlogs[lane], &w.hedges[lane]
	if b.count.Load() == 0 {
		return false
	}

	// A call may be queued behind large messages. A renewal is small and urgent, so it is hedged regardless.
	quietSince := b.owedSince.Load()
	var allowance time.Duration
	if lane != renewalLane {
		quietSince = max(quietSince, bulkAt)
		allowance = w.client.uploads.drainTime()
	}
	if lane == loginLane {
		allowance += loginTime
	}

	if judge.isDue(now, quietSince, b.answeredAt.Load(), allowance) {
		m.noteFailure(m.errSilent())
		if notify(b.hedges) {
			judge.noteHedge(now)
		}
	}
	return time.Duration(now-quietSince) >= hedgeDelay
}

// judgeStreams ends the streams that have long been silent on a live connection, and reports whether any is overdue.
func (w *monitor) judgeStreams(now, heardAt, bulkAt int64) (isOverdue bool) {
	for key := range w.member.streams.Range {
		s := key.(*streamWait)
		since := s.since.Load()
		if since == 0 {
			continue
		}

		silence := time.Duration(now - max(since, bulkAt))
		if silence >= streamSilenceMax+w.client.uploads.drainTime() && heardAt > now-int64(probeTime) {
			s.cancel(w.member.errSilent())
		}
		isOverdue = isOverdue || silence >= streamDelay
	}
	return isOverdue
}

// leave moves what waits for a silent member, if there is a better one.
func (w *monitor) leave() {
	m := w.member
	m.noteFailure(m.errSilent())
	m.silenced.fire()

	if !w.client.areAllFailing() {
		for key := range m.streams.Range {
			key.(*streamWait).cancel(m.errSilent())
		}
	}
}

// probe makes a trivial call. Its result is irrelevant, because the socket records any response.
func (w *monitor) probe() {
	ctx, cancel := context.WithTimeout(w.client.closed, probeTimeMax+windowTime)
	defer cancel()

	_, _ = health.NewHealthClient(w.member.conn).Check(ctx, &health.HealthCheckRequest{})
}
