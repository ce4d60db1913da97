package quorate

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"strings"
)

// tlsFiles names the files of the trusted CAs, and of the client's certificate and key if it has any. It also remembers
// what [tlsFiles.load] has returned, which tells those parts of a tls.Config from the program's own.
type tlsFiles struct {
	ca, cert, key string

	loadedCAs      *trustedCAs
	givenPool      *x509.CertPool // a copy of loadedCAs.pool, which the program may add to
	loadedIdentity *tls.Certificate
}

// trustedCAs is the content of a CA file.
type trustedCAs struct {
	pem  []byte
	pool *x509.CertPool
}

// load reads the files for the first time.
func (f *tlsFiles) load() (_ *tls.Config, err error) {
	if f.loadedCAs, err = f.readCAs(); err != nil {
		return nil, fmt.Errorf("QUORATE_CLIENT_TLS_CA: %w", err)
	}
	f.givenPool = f.loadedCAs.pool.Clone()
	if f.cert == "" && f.key == "" {
		return &tls.Config{RootCAs: f.givenPool}, nil
	}

	if f.loadedIdentity, err = f.readIdentity(); err != nil {
		return nil, fmt.Errorf("QUORATE_CLIENT_TLS_CERT and QUORATE_CLIENT_TLS_KEY: %w", err)
	}
	return &tls.Config{RootCAs: f.givenPool, Certificates: []tls.Certificate{*f.loadedIdentity}}, nil
}

func (f *tlsFiles) readCAs() (*trustedCAs, error) {
	content, err := readPEM(f.ca, "CERTIFICATE")
	if err != nil {
		return nil, err
	}

	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(content) {
		return nil, fmt.Errorf("%q has no certificate in PEM or DER format", f.ca)
	}
	return &trustedCAs{content, pool}, nil
}

func (f *tlsFiles) readIdentity() (*tls.Certificate, error) {
	cert, certErr := readPEM(f.cert, "CERTIFICATE")
	key, keyErr := readPEM(f.key, "PRIVATE KEY")
	identity, err := tls.X509KeyPair(cert, key)
	if err := cmp.Or(certErr, keyErr, err); err != nil {
		return nil, err
	}
	return &identity, nil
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

// canReread reports whether file is a regular one. A second read of a pipe could block forever.
func canReread(file string) bool {
	info, err := os.Stat(file)
	return err == nil && info.Mode().IsRegular()
}
