package quorate

import (
	"context"
	"sync"
)

// turns lets one caller at a time work on a key, in order of arrival. Without it, N concurrent updates of one key would
// take N² attempts.
type turns struct {
	mutex sync.Mutex
	byKey map[string]*turn // only the keys that have callers
}

type turn struct {
	taken   chan struct{}
	callers int // guarded by the mutex of turns
}

// await returns false if ctx ends first. Otherwise the caller must call leave.
func (all *turns) await(ctx context.Context, key string) (leave func(), ok bool) {
	t := all.join(key)

	select {
	case t.taken <- struct{}{}:
		return func() {
			<-t.taken
			all.part(key, t)
		}, true

	case <-ctx.Done():
		all.part(key, t)
		return nil, false
	}
}

func (all *turns) join(key string) *turn {
	all.mutex.Lock()
	defer all.mutex.Unlock()

	t := all.byKey[key]
	if t == nil {
		t = &turn{taken: make(chan struct{}, 1)}
		all.byKey[key] = t
	}
	t.callers++
	return t
}

func (all *turns) part(key string, t *turn) {
	all.mutex.Lock()
	defer all.mutex.Unlock()

	t.callers--
	if t.callers == 0 {
		delete(all.byKey, key)
	}
}
