package quorate

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

// tlsFiles names the files of the trusted CAs, and of the client's certificate and key if it has any.
type tlsFiles struct {
	ca, cert, key string
}

func (f tlsFiles) read() (*tls.Config, error) {
	ca, err := readPEM(f.ca, "CERTIFICATE")
	if err != nil {
		return nil, fmt.Errorf("QUORATE_CLIENT_TLS_CA: %w", err)
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	if !config.RootCAs.AppendCertsFromPEM(ca) {
		return nil, fmt.Errorf("QUORATE_CLIENT_TLS_CA: %q has no certificate in PEM or DER format", f.ca)
	}
	if f.cert == "" && f.key == "" {
		return config, nil
	}

	cert, certErr := readPEM(f.cert, "CERTIFICATE")
	key, keyErr := readPEM(f.key, "PRIVATE KEY")
	identity, err := tls.X509KeyPair(cert, key)
	if err := cmp.Or(certErr, keyErr, err); err != nil {
		return nil, fmt.Errorf("QUORATE_CLIENT_TLS_CERT and QUORATE_CLIENT_TLS_KEY: %w", err)
	}
	config.Certificates = []tls.Certificate{identity}
	return config, nil
}

// readPEM reads a file in PEM format. It takes any other file for one block of this type in DER format.
func readPEM(file, blockType string) ([]byte, error) {
	content, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}

	text := decodeText(content)
	if !strings.Contains(text, "-----BEGIN") {
		return pem.EncodeToMemory(&pem.Block{Type: blockType, Bytes: content}), nil
	}

	// A certificate that was copied from YAML is indented.
	var tidied []byte
	for line := range strings.Lines(text) {
		tidied = fmt.Appendln(tidied, strings.TrimSpace(line))
	}
	return tidied, nil
}

// reloadingTLS reads its files, if it has any, before each handshake.
type reloadingTLS struct {
	credentials.TransportCredentials

	files  *tlsFiles
	config atomic.Pointer[tls.Config]
}

func transportSecurity(config Config) credentials.TransportCredentials {
	if config.TLS == nil {
		return insecure.NewCredentials()
	}

	r := &reloadingTLS{TransportCredentials: credentials.NewTLS(config.TLS), files: config.tlsFiles}
	r.config.Store(config.TLS.Clone())
	return r
}

func (r *reloadingTLS) ClientHandshake(ctx context.Context, _ string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	// A certificate and its key are replaced one after the other. Until they match, the previous pair stays in use.
	if f := r.files; f != nil && canReread(f.ca) && (f.cert == "" || canReread(f.cert) && canReread(f.key)) {
		if config, err := f.read(); err == nil {
			r.config.Store(config)
		}
	}

	// Each SRV record has its own host, so the name comes from the socket instead of from gRPC's authority.
	config := r.config.Load()
	return credentials.NewTLS(config).ClientHandshake(ctx, cmp.Or(config.ServerName, conn.(*socket).host), conn)
}

func (r *reloadingTLS) Clone() credentials.TransportCredentials {
	return r
}

// canReread reports whether file is a regular one. A second read of a pipe could block forever.
func canReread(file string) bool {
	info, err := os.Stat(file)
	return err == nil && info.Mode().IsRegular()
}
