package cluster

import (
	"crypto/tls"
	"crypto/x509"
	"embed"
	"fmt"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/health" // Without this, gRPC ignores the health check of the service config.
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
)

// gRPC checks the certificates of all members against this name.
const sharedName = "quorate"

// By default, gRPC waits up to two minutes before it reconnects to a member that has been down. The next failure may
// come sooner.
var reconnection = grpc.ConnectParams{
	Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 2, Jitter: 0.2, MaxDelay: time.Second},
	MinConnectTimeout: 3 * time.Second,
}

// Only a ping shows that a member is paused. Go allows no shorter interval.
var pings = keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 2 * time.Second}

//go:embed service_config*.json
var serviceConfigs embed.FS

// dial opens a channel to all members. Its service config decides which of them get calls.
func dial(endpoints, configFile string) (*grpc.ClientConn, error) {
	config, err := serviceConfigs.ReadFile(configFile)
	if err != nil {
		return nil, err
	}
	security, err := transportSecurity()
	if err != nil {
		return nil, err
	}

	var members resolver.State
	for endpoint := range strings.SplitSeq(endpoints, ",") {
		members.Addresses = append(members.Addresses, resolver.Address{Addr: strings.TrimSpace(endpoint)})
	}
	list := manual.NewBuilderWithScheme("members")
	list.InitialState(members)

	return grpc.NewClient("members:///"+sharedName,
		grpc.WithResolvers(list),
		grpc.WithDefaultServiceConfig(string(config)),
		grpc.WithConnectParams(reconnection),
		grpc.WithKeepaliveParams(pings),
		grpc.WithTransportCredentials(security))
}

// transportSecurity reads the variables that `quorate cluster start --tls` prints.
func transportSecurity() (credentials.TransportCredentials, error) {
	caFile := os.Getenv("QUORATE_CLIENT_TLS_CA")
	if caFile == "" {
		return insecure.NewCredentials(), nil
	}

	ca, err := os.ReadFile(caFile)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	if !config.RootCAs.AppendCertsFromPEM(ca) {
		return nil, fmt.Errorf("%s has no certificate in PEM format", caFile)
	}

	if certFile := os.Getenv("QUORATE_CLIENT_TLS_CERT"); certFile != "" {
		own, err := tls.LoadX509KeyPair(certFile, os.Getenv("QUORATE_CLIENT_TLS_KEY"))
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{own}
	}
	return credentials.NewTLS(config), nil
}
