package quorate

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
)

// NewFromEnv returns a client that is configured by these variables, which the quorate command reads too:
//
//	QUORATE_ENDPOINTS        host:port,… (default: the members of `quorate cluster start`)
//	QUORATE_CLUSTER_ID       use only the cluster with this id, a decimal number
//	QUORATE_CLIENT_TLS_CA    use TLS, and trust the certificates in this file
//	QUORATE_CLIENT_TLS_CERT  the file of the client's certificate
//	QUORATE_CLIENT_TLS_KEY   the file of its private key
//	QUORATE_USER             log in as this user
//	QUORATE_PASSWORD         the user's password
//	QUORATE_PASSWORD_FILE    a file with that password, which takes precedence
//	QUORATE_TOKEN            without a user, a token from `quorate auth login`
//	QUORATE_TOKEN_FILE       a file with that token, which takes precedence
//
// The files can be replaced while the program runs. The client reads those for TLS before each connection, and the
// others when the cluster rejects its secret.
func NewFromEnv() (*Client, error) {
	config, err := ConfigFromEnv()
	if err != nil {
		return nil, err
	}
	return New(config)
}

// ConfigFromEnv returns the configuration that [NewFromEnv] uses, so that you can change it before you call [New].
//
// Your changes to [Config.TLS] apply to every connection. The CAs and the certificate in it keep following their files,
// also beside any that you add. If you replace RootCAs, Certificates or all of TLS, the client uses your values instead.
func ConfigFromEnv() (Config, error) {
	return configFrom(os.Getenv)
}

func configFrom(getenv func(string) string) (config Config, err error) {
	config.Endpoints = splitEndpoints(cmp.Or(getenv("QUORATE_ENDPOINTS"), "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403"))
	if len(config.Endpoints) == 0 {
		return Config{}, errors.New("quorate: QUORATE_ENDPOINTS is empty: list members as host:port")
	}

	if id := unquote(getenv("QUORATE_CLUSTER_ID")); id != "" {
		// No cluster has the id 0, and it must not turn the check off.
		if config.ClusterID, err = strconv.ParseUint(id, 10, 64); err != nil || config.ClusterID == 0 {
			return Config{}, fmt.Errorf("quorate: QUORATE_CLUSTER_ID is %q, but must be the cluster's id, a decimal number", id)
		}
	}

	files := tlsFiles{ca: getenv("QUORATE_CLIENT_TLS_CA"), cert: getenv("QUORATE_CLIENT_TLS_CERT"), key: getenv("QUORATE_CLIENT_TLS_KEY")}
	if files != (tlsFiles{}) {
		if files.ca == "" {
			return Config{}, errors.New("quorate: a client certificate needs QUORATE_CLIENT_TLS_CA")
		}
		if config.TLS, err = files.load(); err != nil {
			return Config{}, fmt.Errorf("quorate: %w", err)
		}
		config.tlsFiles = &files
	}

	config.Username = getenv("QUORATE_USER")
	if config.Username == "" {
		config.Token, config.TokenFile = getenv("QUORATE_TOKEN"), getenv("QUORATE_TOKEN_FILE")
		return config, nil
	}

	config.Password = strings.TrimRight(getenv("QUORATE_PASSWORD"), "\r\n")
	config.PasswordFile = getenv("QUORATE_PASSWORD_FILE")
	if config.Password == "" && config.PasswordFile == "" {
		config.Username, config.Password, _ = strings.Cut(config.Username, ":")
	}
	return config, nil
}
