package quorate

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strings"
)

// NewFromEnv returns a client that is configured by these variables, which the quorate command reads too:
//
//	QUORATE_ENDPOINTS        host:port,… (default: the members of `quorate cluster start`)
//	QUORATE_CLIENT_TLS_CA    use TLS, and trust the certificates in this file
//	QUORATE_CLIENT_TLS_CERT  the file of the client's certificate
//	QUORATE_CLIENT_TLS_KEY   the file of its private key
//	QUORATE_USER             log in as this user
//	QUORATE_PASSWORD         the user's password
//	QUORATE_PASSWORD_FILE    a file with that password, which takes precedence
func NewFromEnv() (*Client, error) {
	config := Config{Username: os.Getenv("QUORATE_USER")}

	endpoints := cmp.Or(os.Getenv("QUORATE_ENDPOINTS"), "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403")
	for endpoint := range strings.SplitSeq(endpoints, ",") {
		config.Endpoints = append(config.Endpoints, strings.TrimSpace(endpoint))
	}

	var err error
	if config.TLS, err = tlsFromEnv(); err != nil {
		return nil, err
	}
	if config.Username != "" {
		if config.Password, err = passwordFromEnv(); err != nil {
			return nil, err
		}
	}
	return New(config)
}

func tlsFromEnv() (*tls.Config, error) {
	caFile := os.Getenv("QUORATE_CLIENT_TLS_CA")
	certFile := os.Getenv("QUORATE_CLIENT_TLS_CERT")
	keyFile := os.Getenv("QUORATE_CLIENT_TLS_KEY")
	hasIdentity := certFile != "" || keyFile != ""

	if caFile == "" && hasIdentity {
		return nil, errors.New("quorate: a client certificate needs QUORATE_CLIENT_TLS_CA")
	}
	if caFile == "" {
		return nil, nil
	}

	ca, err := os.ReadFile(caFile)
	if err != nil {
		return nil, fmt.Errorf("quorate: QUORATE_CLIENT_TLS_CA: %w", err)
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	if !config.RootCAs.AppendCertsFromPEM(ca) {
		return nil, fmt.Errorf("quorate: QUORATE_CLIENT_TLS_CA: %q has no certificate in PEM format", caFile)
	}

	if hasIdentity {
		identity, err := tls.LoadX509KeyPair(certFile, keyFile)
		if err != nil {
			return nil, fmt.Errorf("quorate: QUORATE_CLIENT_TLS_CERT and QUORATE_CLIENT_TLS_KEY: %w", err)
		}
		config.Certificates = []tls.Certificate{identity}
	}
	return config, nil
}

func passwordFromEnv() (string, error) {
	file := os.Getenv("QUORATE_PASSWORD_FILE")
	if file == "" {
		return os.Getenv("QUORATE_PASSWORD"), nil
	}

	content, err := os.ReadFile(file)
	if err != nil {
		return "", fmt.Errorf("quorate: QUORATE_PASSWORD_FILE: %w", err)
	}
	return strings.TrimRight(string(content), "\r\n"), nil
}
