package quorate

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"reflect"
	"slices"
	"sync/atomic"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

// reloadingTLS makes each handshake with a copy of the program's configuration, in which it replaces only what came from
// the files. crypto/tls therefore runs all its own checks, and those of the program.
type reloadingTLS struct {
	credentials.TransportCredentials

	config *tls.Config
	files  *tlsFiles // nil unless the configuration is from ConfigFromEnv

	// These hold the last valid content of the files, and are nil until the files have been read again.
	cas      atomic.Pointer[trustedCAs]
	identity atomic.Pointer[tls.Certificate]
}

func transportSecurity(config Config) credentials.TransportCredentials {
	if config.TLS == nil {
		return insecure.NewCredentials()
	}
	return &reloadingTLS{TransportCredentials: credentials.NewTLS(config.TLS), config: config.TLS.Clone(), files: config.tlsFiles}
}

func (r *reloadingTLS) ClientHandshake(ctx context.Context, _ string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	config := r.config.Clone()
	if r.files != nil {
		r.renewCAs(config)
		r.renewIdentity(config)
	}

	// Each SRV record has its own host, so the name comes from the socket instead of from gRPC's authority.
	return credentials.NewTLS(config).ClientHandshake(ctx, cmp.Or(config.ServerName, conn.(*socket).host), conn)
}

func (r *reloadingTLS) Clone() credentials.TransportCredentials {
	return r
}

// renewCAs replaces the CAs from the file with its current content, unless the program has set a pool of its own.
func (r *reloadingTLS) renewCAs(config *tls.Config) {
	f := r.files
	if config.RootCAs != f.givenPool {
		return
	}

	if canReread(f.ca) {
		if cas, err := f.readCAs(); err == nil {
			r.cas.Store(cas)
		}
	}
	current := cmp.Or(r.cas.Load(), f.loadedCAs)

	if f.givenPool.Equal(f.loadedCAs.pool) {
		config.RootCAs = current.pool
		return
	}

	// The program has added CAs. A pool can neither list its certificates nor drop one, so those that have left the file
	// need a further check.
	config.RootCAs = f.givenPool.Clone()
	config.RootCAs.AppendCertsFromPEM(current.pem)
	distrust(config, func(ca *x509.Certificate) bool { return isIn(f.loadedCAs.pool, ca) && !isIn(current.pool, ca) })
}

// distrust makes config ignore the chains that end at a removed CA, and reject a member that has no other chain.
func distrust(config *tls.Config, isRemoved func(*x509.Certificate) bool) {
	if config.InsecureSkipVerify {
		return
	}

	verify := config.VerifyConnection
	config.VerifyConnection = func(state tls.ConnectionState) error {
		state.VerifiedChains = slices.DeleteFunc(slices.Clone(state.VerifiedChains), func(chain []*x509.Certificate) bool {
			return isRemoved(chain[len(chain)-1])
		})
		if len(state.VerifiedChains) == 0 {
			return errors.New("the certificate is signed by an authority that is no longer in QUORATE_CLIENT_TLS_CA")
		}

		if verify == nil {
			return nil
		}
		return verify(state)
	}
}

func isIn(pool *x509.CertPool, cert *x509.Certificate) bool {
	extended := pool.Clone()
	extended.AddCert(cert)
	return extended.Equal(pool)
}

// renewIdentity replaces the certificate from the files with their current content, unless the program has changed it.
func (r *reloadingTLS) renewIdentity(config *tls.Config) {
	f := r.files
	if f.loadedIdentity == nil {
		return
	}

	// An equal certificate that the program has loaded by itself is its own too.
	index := slices.IndexFunc(config.Certificates, func(c tls.Certificate) bool {
		return reflect.DeepEqual(&c, f.loadedIdentity) && &c.Certificate[0] == &f.loadedIdentity.Certificate[0]
	})
	if index < 0 {
		return
	}

	// A certificate and its key are replaced one after the other. Until they match, the previous pair stays in use.
	if canReread(f.cert) && canReread(f.key) {
		if identity, err := f.readIdentity(); err == nil {
			r.identity.Store(identity)
		}
	}

	config.Certificates = slices.Clone(config.Certificates)
	config.Certificates[index] = *cmp.Or(r.identity.Load(), f.loadedIdentity)
}
