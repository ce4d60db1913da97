package quorate

import "sync/atomic"

// A signal wakes all goroutines that wait for it. It costs almost nothing while there are none.
type signal struct {
	channel atomic.Pointer[chan struct{}]
}

// next returns a channel that the next call of fire closes.
func (s *signal) next() <-chan struct{} {
	for {
		if channel := s.channel.Load(); channel != nil {
			return *channel
		}
		s.channel.CompareAndSwap(nil, new(make(chan struct{})))
	}
}

func (s *signal) fire() {
	if s.channel.Load() == nil {
		return
	}
	if channel := s.channel.Swap(nil); channel != nil {
		close(*channel)
	}
}

// notify sends to a channel unless that would block, and reports whether it has sent.
func notify(channel chan<- struct{}) bool {
	select {
	case channel <- struct{}{}:
		return true
	default:
		return false
	}
}
