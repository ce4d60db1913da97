package quorate

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"unicode/utf8"

	"google.golang.org/grpc"
)

// Config says how to reach a cluster.
type Config struct {
	// Endpoints are the members' addresses, as host:port, optionally after http:// or https://. The client uses every
	// address of a host name, and every target of the SRV records that srv:NAME names. It uses no other members, so
	// the endpoints must lead to all of them, directly or through a load balancer.
	Endpoints []string

	// ClusterID makes the client reject the members of any other cluster, for example at an address that was reused.
	// The commands print it in decimal as cluster_id, and [Client.ClusterID] returns it. With 0, the client stays with
	// the first cluster that responds.
	ClusterID uint64

	// TLS encrypts the connections, unless it is nil. Each member's certificate must name the host of its endpoint,
	// or ServerName if that is set. Use GetClientCertificate for a certificate that is renewed while the program runs.
	TLS *tls.Config

	// Username and Password make the client log in, and log in again whenever its token has expired. They are
	// ignored while the cluster's authentication is off.
	Username, Password string

	// Token is a token from `quorate auth login`, for a client without a Username. Calls fail once it has expired.
	Token string

	// PasswordFile and TokenFile take precedence over Password and Token. The client reads the file again whenever
	// the cluster rejects its secret, so it keeps its locks when the secret is replaced.
	PasswordFile, TokenFile string

	// Logger gets a warning while calls wait for an unavailable cluster. The default is [slog.Default].
	Logger *slog.Logger

	// DialOptions are added to those of each gRPC connection, for example for OpenTelemetry:
	//
	//	grpc.WithStatsHandler(otelgrpc.NewClientHandler())
	//
	// With any option, the client stops batching small calls, so that each attempt is a gRPC call with the caller's
	// context. That costs more CPU time. Renewals, watches and health checks are shared, and belong to no caller.
	//
	// The client's own transport credentials, dialer, keep-alive and windows take precedence. Do not add retries,
	// because they would hide from the client that a write may have been applied.
	DialOptions []grpc.DialOption

	// tlsFiles are the files from which ConfigFromEnv has read TLS.
	tlsFiles *tlsFiles

	// lookUp replaces the name server in tests.
	lookUp func(context.Context, endpoint) ([]target, error)
}

func (c Config) check() error {
	switch {
	case len(c.Endpoints) == 0:
		return errors.New("quorate: Config.Endpoints is empty")
	case c.Username == "" && (c.Password != "" || c.PasswordFile != ""):
		return errors.New("quorate: a password needs a user name")
	case c.Username != "" && (c.Token != "" || c.TokenFile != ""):
		return errors.New("quorate: give either a user name or a token")
	case !utf8.ValidString(c.Username) || !utf8.ValidString(c.Password):
		return errors.New("quorate: the user name and the password must be UTF-8")
	}
	return nil
}
