package quorate

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// connectByHTTPProxy returns a client behind a proxy that responds with 404 while isAway is set.
func connectByHTTPProxy(t *testing.T, isAway *atomic.Bool) *Client {
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: &protocols}
	t.Cleanup(transport.CloseIdleConnections)

	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: shared.Endpoints[0]})
	proxy.Transport, proxy.FlushInterval = transport, -1

	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isAway.Load() {
			http.NotFound(w, r)
		} else {
			proxy.ServeHTTP(w, r)
		}
	}))
	server.Config.Protocols = &protocols
	server.Start()
	t.Cleanup(server.Close)

	return connect(t, server.Listener.Addr().String())
}

func TestA404IsAnOutageOnlyOnceTheClientHasBeenServed(t *testing.T) {
	ctx, _, key := begin(t)
	var isAway atomic.Bool
	client := connectByHTTPProxy(t, &isAway)

	isAway.Store(true)
	hasReason(t, errorOf(client.List(ctx, key)), ReasonProtocol)

	isAway.Store(false)
	must(client.List(ctx, key))

	isAway.Store(true)
	is(t, errorOf(client.List(within(t, 300*time.Millisecond), key)), context.DeadlineExceeded)

	isAway.Store(false)
	must(client.List(ctx, key))
}

func TestAMethodThatTheMembersLackIsNoOutage(t *testing.T) {
	ctx, client, key := begin(t)
	must(client.Get(ctx, key))

	for _, method := range []string{"/quorate.v1.Kv/Future", "/quorate.v1.Future/Range"} {
		_, err := client.call(ctx, plan{}, func(ctx context.Context, m *member) (*pb.RangeResponse, error) {
			return nil, m.Invoke(ctx, method, &pb.RangeRequest{}, &pb.RangeResponse{})
		})
		hasReason(t, err, ReasonProtocol)
	}
}
