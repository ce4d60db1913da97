package quorate

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"unicode/utf8"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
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

	// Logger gets warnings, for example while calls wait for an unavailable cluster, or when a registration has lost its
	// key. The default is [slog.Default].
	Logger *slog.Logger

	// DialOptions are added to those of each gRPC connection, for example for OpenTelemetry:
	//
	//	grpc.WithStatsHandler(otelgrpc.NewClientHandler())
	//
	// With any option, the client stops batching small calls, so that each attempt is a gRPC call with the caller's
	// context. That costs more CPU time. Renewals, watches and health checks are shared, and belong to no caller.
	//
	// [New] fails if they include transport credentials: set TLS instead. The client's own dialer, keep-alive and windows
	// take precedence. Do not add retries, because they would hide from the client that a write may have been applied.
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
	case hasTransportCredentials(c.DialOptions):
		return errors.New("quorate: Config.DialOptions has transport credentials, which the client cannot use: " +
			"remove them, and set Config.TLS for TLS")
	}
	return nil
}

// hasTransportCredentials finds out whether options displace earlier credentials, since a dial option cannot be inspected.
// It opens no connection. Any other fault of the options is reported when the client creates its own channels.
func hasTransportCredentials(options []grpc.DialOption) bool {
	if len(options) == 0 {
		return false
	}

	probe := &credentialsProbe{TransportCredentials: insecure.NewCredentials()}
	options = append([]grpc.DialOption{grpc.WithTransportCredentials(probe)}, options...)
	if conn, err := grpc.NewClient("passthrough:///unused", options...); err == nil {
		conn.Close()
	}
	return !probe.isChosen
}

// A credentialsProbe notices when gRPC validates it, which gRPC does only for the credentials that it will use.
type credentialsProbe struct {
	credentials.TransportCredentials
	isChosen bool
}

func (p *credentialsProbe) Info() credentials.ProtocolInfo {
	p.isChosen = true
	return p.TransportCredentials.Info()
}
