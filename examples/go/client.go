// Package quorate holds a lock over Quorate's HTTP API. It is an example to copy: see docs/http.md.
package quorate

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"
)

// Client sends its requests to one member, and moves to the next when that one fails.
type Client struct {
	Endpoints []string
	current   atomic.Uint64 // the index of the member to call, modulo their number
}

// Answer has the fields of all answers that this example reads.
type Answer struct {
	Status  int // 0 if no answer arrived
	Grant   string
	ValidMs int64       `json:"valid_ms"`
	Token   json.Number `json:"fencing_token"`
	Kvs     []struct{ Value string }
	Error   struct{ Message string }
}

// Call makes one attempt, because a second could apply a write twice. Any status but 200 is an error.
func (c *Client) Call(method, path string, body map[string]any, timeout time.Duration) (answer Answer, err error) {
	var text []byte
	if body != nil {
		if text, err = json.Marshal(body); err != nil {
			return answer, err
		}
	}
	current := c.current.Load()
	member := c.Endpoints[current%uint64(len(c.Endpoints))]
	request, err := http.NewRequest(method, "http://"+member+"/v1/"+path, bytes.NewReader(text))
	if err != nil {
		return answer, err
	}
	response, err := (&http.Client{Timeout: timeout}).Do(request)
	if err == nil {
		defer response.Body.Close()
		if err = json.NewDecoder(response.Body).Decode(&answer); err == nil {
			answer.Status = response.StatusCode
		}
	}
	if err != nil || answer.Status >= http.StatusTooManyRequests {
		// Calls that fail together move on by only one member.
		c.current.CompareAndSwap(current, current+1)
	}
	if err == nil && answer.Status != http.StatusOK {
		err = fmt.Errorf("%s: %s", response.Status, answer.Error.Message)
	}
	return answer, err
}
