package quorate

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

// newCA returns a CA, and a certificate for the host "member" that it has signed.
func newCA(name string) (ca *x509.Certificate, leaf tls.Certificate) {
	public, private, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name + " CA"}, NotAfter: time.Now().Add(day), IsCA: true, BasicConstraintsValid: true,
	}
	ca = must(x509.ParseCertificate(must(x509.CreateCertificate(rand.Reader, template, template, public, private))))

	template = &x509.Certificate{Subject: pkix.Name{CommonName: name}, DNSNames: []string{"member"}, NotAfter: ca.NotAfter}
	public, leafKey, _ := ed25519.GenerateKey(nil)
	der := must(x509.CreateCertificate(rand.Reader, template, ca, public, private))
	return ca, tls.Certificate{Certificate: [][]byte{der}, PrivateKey: leafKey}
}

func writePEM(t *testing.T, file, blockType string, der []byte) {
	is(t, os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: blockType, Bytes: der}), 0o600), nil)
}

// handshake connects to a server as if that were host. It returns the name in the client's certificate.
func handshake(t *testing.T, security credentials.TransportCredentials, host string, server *tls.Config) (string, error) {
	listener := must(tls.Listen("tcp", "127.0.0.1:0", server))
	defer listener.Close()

	clientName := inBackground(func() (string, error) {
		conn := must(listener.Accept()).(*tls.Conn)
		defer conn.Close()

		err := conn.Handshake()
		for _, cert := range conn.ConnectionState().PeerCertificates {
			return cert.Subject.CommonName, err
		}
		return "none", err
	})

	conn := must(net.Dial("tcp", listener.Addr().String()))
	defer conn.Close()
	_, _, err := security.ClientHandshake(within(t, patience), "", &socket{Conn: conn, host: host})
	name, _ := clientName()
	return name, err
}

func TestChangesToTLSApplyWhileTheFilesAreReloaded(t *testing.T) {
	t.Parallel()
	names, cas, leaves := []string{"old", "new", "own"}, map[string]*x509.Certificate{}, map[string]tls.Certificate{}
	servers := map[string]*tls.Config{}
	for _, name := range names {
		cas[name], leaves[name] = newCA(name)
		servers[name] = &tls.Config{
			Certificates: []tls.Certificate{leaves[name]},
			ClientAuth:   tls.RequestClientCert,
			MaxVersion:   tls.VersionTLS12,
			NextProtos:   []string{"h2"},
		}
		// The server keeps its ticket key, so that sessions can be resumed.
		servers[name].SetSessionTicketKeys([][32]byte{{name[1]}})
	}

	poolOf := func(name string) *x509.CertPool {
		pool := x509.NewCertPool()
		pool.AddCert(cas[name])
		return pool
	}
	unused, _ := newCA("unused")
	own := []tls.Certificate{leaves["own"]}
	addCA := func(c *tls.Config) { c.RootCAs.AddCert(cas["own"]) }
	rejectConnection := func(c *tls.Config) {
		c.VerifyConnection = func(tls.ConnectionState) error { return errors.New("not pinned") }
	}
	rejectCertificate := func(c *tls.Config) {
		c.VerifyPeerCertificate = func([][]byte, [][]*x509.Certificate) error { return errors.New("not pinned") }
	}
	needChain := func(c *tls.Config) {
		c.VerifyConnection = func(state tls.ConnectionState) error {
			if len(state.VerifiedChains) == 0 {
				return errors.New("not verified")
			}
			return nil
		}
	}
	cacheSessions := func(c *tls.Config) { c.ClientSessionCache = tls.NewLRUClientSessionCache(0) }
	change := func(changes ...func(*tls.Config)) []func(*tls.Config) { return changes }

	// The files hold "old" at first, and then "new". A result lists each member that the client accepts, with the certificate
	// that it shows to that member.
	for name, row := range map[string]struct {
		changes       []func(*tls.Config)
		host          string
		before, after string
	}{
		"none":                  {nil, "member", "old:old", "new:new"},
		"another host":          {nil, "other", "", ""},
		"an address":            {nil, "127.0.0.1", "", ""},
		"VerifyConnection":      {change(rejectConnection), "member", "", ""},
		"VerifyPeerCertificate": {change(rejectCertificate), "member", "", ""},
		"a check that passes":   {change(needChain), "member", "old:old", "new:new"},
		"a session cache":       {change(cacheSessions), "member", "old:old", "new:new"},
		"a wrong ServerName":    {change(func(c *tls.Config) { c.ServerName = "other" }), "member", "", ""},
		"the right ServerName":  {change(func(c *tls.Config) { c.ServerName = "member" }), "other", "old:old", "new:new"},
		"MinVersion":            {change(func(c *tls.Config) { c.MinVersion = tls.VersionTLS13 }), "member", "", ""},

		"everything":       {change(func(c *tls.Config) { *c = tls.Config{RootCAs: poolOf("own")} }), "member", "own:none", "own:none"},
		"other RootCAs":    {change(func(c *tls.Config) { c.RootCAs = poolOf("own") }), "member", "own:old", "own:new"},
		"equal RootCAs":    {change(func(c *tls.Config) { c.RootCAs = poolOf("old") }), "member", "old:old", "old:new"},
		"the system's CAs": {change(func(c *tls.Config) { c.RootCAs = nil }), "member", "", ""},

		"an added CA":                        {change(addCA), "member", "old:old own:old", "new:new own:new"},
		"an added CA, another host":          {change(addCA), "other", "", ""},
		"an added CA, VerifyConnection":      {change(addCA, rejectConnection), "member", "", ""},
		"an added CA, VerifyPeerCertificate": {change(addCA, rejectCertificate), "member", "", ""},
		"an added CA, a check that passes":   {change(addCA, needChain), "member", "old:old own:old", "new:new own:new"},
		"an added CA, a session cache": {
			change(func(c *tls.Config) { c.RootCAs.AddCert(unused) }, cacheSessions), "member", "old:old", "new:new",
		},

		"other Certificates": {change(func(c *tls.Config) { c.Certificates = own }), "member", "old:own", "new:own"},
		"one other entry":    {change(func(c *tls.Config) { c.Certificates[0] = own[0] }), "member", "old:own", "new:own"},
		"no Certificates":    {change(func(c *tls.Config) { c.Certificates = nil }), "member", "old:none", "new:none"},
		"an added certificate": {
			change(func(c *tls.Config) { c.Certificates = append(c.Certificates, own...) }), "member", "old:old", "new:new",
		},
		"GetClientCertificate": {
			change(func(c *tls.Config) {
				c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own[0], nil }
			}),
			"member", "old:own", "new:own",
		},
	} {
		t.Run(name, func(t *testing.T) {
			ca, cert, key := writeFile(t, ""), writeFile(t, ""), writeFile(t, "")
			install := func(name string) {
				writePEM(t, ca, "CERTIFICATE", cas[name].Raw)
				writePEM(t, cert, "CERTIFICATE", leaves[name].Certificate[0])
				writePEM(t, key, "PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(leaves[name].PrivateKey)))
			}
			install("old")

			config := must(configOf("CLIENT_TLS_CA="+ca, "CLIENT_TLS_CERT="+cert, "CLIENT_TLS_KEY="+key))
			for _, change := range row.changes {
				change(config.TLS)
			}
			security := transportSecurity(config)

			accepted := func() string {
				var results []string
				for _, member := range names {
					if shown, err := handshake(t, security, row.host, servers[member]); err == nil {
						results = append(results, fmt.Sprint(member, ":", shown))
					}
				}
				return strings.Join(results, " ")
			}
			equal(t, accepted(), row.before)

			install("new")
			equal(t, accepted(), row.after)

			// While the files are being replaced, their last valid content stays in use.
			is(t, os.Truncate(ca, 0), nil)
			writePEM(t, cert, "CERTIFICATE", leaves["old"].Certificate[0])
			equal(t, accepted(), row.after)
		})
	}
}

type secretHeader struct{}

func (secretHeader) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return nil, nil
}

func (secretHeader) RequireTransportSecurity() bool { return true }

func TestNewRejectsTransportCredentialsThatItWouldIgnore(t *testing.T) {
	t.Parallel()
	encrypted := grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{ServerName: "member"}))
	plain := grpc.WithTransportCredentials(insecure.NewCredentials())
	header, authority := grpc.WithPerRPCCredentials(secretHeader{}), grpc.WithAuthority("other")

	// gRPC itself rejects the combinations, for other reasons.
	bundle := grpc.WithCredentialsBundle(insecure.NewBundle())
	for _, options := range [][]grpc.DialOption{{encrypted}, {plain}, {bundle}, {encrypted, authority}, {header, plain}} {
		for _, security := range []*tls.Config{nil, {}} {
			_, err := New(Config{Endpoints: shared.Endpoints, TLS: security, DialOptions: options})
			equal(t, strings.Contains(fmt.Sprint(err), "set Config.TLS"), true)
		}
	}

	connectWith(t, Config{Endpoints: shared.Endpoints, DialOptions: []grpc.DialOption{authority}})
	connectWith(t, Config{Endpoints: shared.Endpoints, TLS: &tls.Config{}, DialOptions: []grpc.DialOption{header}})
}
