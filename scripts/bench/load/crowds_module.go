package main

import (
	"context"
	"math/rand/v2"
	"time"

	"quorate.invalid/quorate"
)

func (m module) crowds(own string) map[string]func() crowd {
	return map[string]func() crowd{
		"handover-at-10-permits":  func() crowd { return m.handovers(own, 10) },
		"handover-at-500-permits": func() crowd { return m.handovers(own, 500) },

		"shared-lock-of-1000": func() crowd {
			return sharedLockCrowd(func() operation {
				lock := must(m.client.Lock(ctx, own, quorate.WithShared(), quorate.WithLockTTL(crowdTTL)))
				return func() error { return lock.Unlock(ctx) }
			})
		},

		"standby-of-1000-observers": func() crowd {
			must(m.client.Campaign(ctx, own, value, quorate.WithLockTTL(crowdTTL)))
			return standbyCrowd(func() { m.observe(own) }, func() error { return m.restartStandby(own) })
		},
	}
}

// handovers has twice as many callers as permits. In each event, any holder releases its permit, and queues again.
func (m module) handovers(name string, permits int) crowd {
	granted := make(chan *quorate.Lock)
	queue := func() {
		// The callers that still wait fail when the client is closed.
		if lock, err := m.client.Lock(ctx, name, quorate.WithPermits(permits), quorate.WithLockTTL(crowdTTL)); err == nil {
			granted <- lock
		}
	}

	holders := make([]*quorate.Lock, permits)
	for range 2 * permits {
		go queue()
	}
	for index := range holders {
		holders[index] = <-granted
	}
	m.awaitQueue(name, 2*permits)
	time.Sleep(2 * time.Second)

	return crowd{event: func() error {
		leaving := rand.IntN(permits)
		check(holders[leaving].Unlock(ctx))
		go queue()
		holders[leaving] = <-granted
		return nil
	}}
}

func (m module) observe(name string) {
	started := make(chan struct{})
	go func() {
		isFirst := true
		for _, err := range m.client.Observe(ctx, name) {
			if isFirst {
				check(err)
				close(started)
			}
			isFirst = false
		}
	}()
	<-started
}

func (m module) restartStandby(name string) error {
	campaign, stop := context.WithCancel(ctx)
	go func() {
		m.awaitQueue(name, 2)
		stop()
	}()

	if _, err := m.client.Campaign(campaign, name, value); campaign.Err() == nil {
		return err
	}
	return nil
}

func (m module) awaitQueue(name string, length int) {
	for must(m.client.Count(ctx, name+"/")).Count < int64(length) {
		time.Sleep(5 * time.Millisecond)
	}
}
