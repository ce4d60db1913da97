package quorate

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
)

func TestEndpointsHaveTheCommandsForms(t *testing.T) {
	config := must(configOf(`ENDPOINTS="HTTP://db1:7401/, [fe80::1%lo]:7401;srv:_quorate._tcp.test srv:7401,"`))

	var names []string
	for _, text := range config.Endpoints {
		names = append(names, must(parseEndpoint(text, false)).String())
	}
	equal(t, names, []string{"db1:7401", "[fe80::1%lo]:7401", "srv:_quorate._tcp.test", "srv:7401"})

	for _, text := range []string{"db1", "db1:", "db1:65536", "http://db1:7401", "unix:///db", "db1:7401/v1", "ada@db1:7401", "srv:"} {
		equal(t, errorOf(parseEndpoint(text, true)) != nil, true)
	}
}

func TestEveryAddressOfANameIsUsed(t *testing.T) {
	for _, name := range []string{"db.test:7401", "srv:db.test"} {
		t.Run(name, func(t *testing.T) {
			ctx, _, key := begin(t)
			proxies := startProxies(t, shared.Endpoints...)
			var isServerDown atomic.Bool
			lookUp := func(context.Context, endpoint) (targets []target, _ error) {
				if isServerDown.Load() {
					return nil, errors.New("the name server is down")
				}
				for _, proxy := range proxies {
					targets = append(targets, target{address: proxy.Endpoint})
				}
				return targets, nil
			}

			// A member that hangs still accepts connections.
			proxies[0].Silence()
			client := connectWith(t, Config{Endpoints: []string{name}, lookUp: lookUp})
			must(client.Put(ctx, key, "1"))
			equal(t, len(client.members.all()), 3)

			isServerDown.Store(true)
			proxies[1].Close()
			proxies[2].Disconnect()
			must(client.Put(ctx, key, "2"))
		})
	}
}
