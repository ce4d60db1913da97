package quorate

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"sync"
	"time"
)

// ErrLost means that the lock is no longer held.
var ErrLost = errors.New("the lock is lost")

// Lock renews itself until it is released or lost.
type Lock struct {
	Context context.Context // ends with the lock
	Token   json.Number     // the fencing token, for other systems
	end     context.CancelCauseFunc
	client  *Client
	grant   string
	ttl     time.Duration
	mutex   sync.Mutex
	until   time.Time
}

// Acquire waits for a lock until ctx ends. Its requests are short, so that it notices a paused member. Their id keeps
// the place in the queue, and finds a grant whose answer was lost.
func (c *Client) Acquire(ctx context.Context, name string, ttl time.Duration) (*Lock, error) {
	path, id := "locks/"+url.PathEscape(name), rand.Text()
	body := map[string]any{"id": id, "ttl_ms": ttl.Milliseconds(), "wait_ms": ttl.Milliseconds() / 5}
	for {
		sent := time.Now()
		answer, err := c.Call("POST", path, body, ttl*2/5)
		if err == nil {
			lock := &Lock{Token: answer.Token, client: c, grant: answer.Grant, ttl: ttl}
			lock.Context, lock.end = context.WithCancelCause(context.Background())
			lock.trust(sent, answer)
			go lock.keepRenewing()
			return lock, nil
		}
		isRefused := answer.Status >= 400 && answer.Status < http.StatusLocked && answer.Status != http.StatusConflict
		if isRefused || ctx.Err() != nil {
			_, _ = c.Call("DELETE", path+"?id="+id, nil, ttl/5) // If this fails, the place expires.
			return nil, errors.Join(ctx.Err(), err)
		}
		time.Sleep(ttl/20 - time.Since(sent))
	}
}

// trust counts the lock's time from before the request was sent, because the answer may have been delayed.
func (l *Lock) trust(sent time.Time, answer Answer) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if until := sent.Add(time.Duration(answer.ValidMs) * time.Millisecond); until.After(l.until) {
		l.until = until
		time.AfterFunc(time.Until(until), func() { l.Held() })
	}
}

// keepRenewing asks the members in turn, without waiting for their answers, so a paused member delays nothing.
func (l *Lock) keepRenewing() {
	for turn := 0; l.Held(); turn++ {
		go l.renewAt(turn % len(l.client.Endpoints))
		time.Sleep(l.ttl / 8)
	}
}

func (l *Lock) renewAt(index int) {
	member, sent := Client{Endpoints: l.client.Endpoints[index:]}, time.Now()
	if answer, err := member.Call("POST", "renew", map[string]any{"grant": l.grant}, l.ttl); err == nil {
		l.trust(sent, answer)
		l.client.current.Store(uint64(index))
	} else if answer.Status == http.StatusConflict {
		l.end(ErrLost)
	}
}

// Held reads the clocks, because a timer fires too late after a pause. Only the wall clock counts a suspension.
func (l *Lock) Held() bool {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if time.Until(l.until) <= 0 || time.Until(l.until.Round(0)) <= 0 {
		l.end(ErrLost)
	}
	return l.Context.Err() == nil
}

// Put writes only if the cluster confirms the lock. After an error other than ErrLost, the outcome may be unknown.
func (l *Lock) Put(key, value string) error {
	body := map[string]any{"value": value, "guard": l.grant}
	answer, err := l.client.Call("PUT", "kv/"+url.PathEscape(key), body, l.ttl/2)
	if answer.Status == http.StatusConflict {
		l.end(ErrLost)
		return ErrLost
	}
	return err
}

// Release gives up the lock. If no member answers, the lock expires.
func (l *Lock) Release() {
	l.end(nil)
	for range l.client.Endpoints {
		answer, err := l.client.Call("POST", "release", map[string]any{"grant": l.grant}, l.ttl/5)
		if err == nil || answer.Status == http.StatusConflict {
			return
		}
	}
}
