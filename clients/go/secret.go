package quorate

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"unicode/utf8"
)

// A secret is the client's password or token.
type secret struct {
	file  string // empty if the secret cannot change
	value atomic.Pointer[string]
}

// secretOf returns nil if the client has neither a user nor a token.
func secretOf(config Config) (*secret, error) {
	s := &secret{file: cmp.Or(config.PasswordFile, config.TokenFile)}
	value := cmp.Or(config.Password, config.Token)
	if config.Username == "" && s.file == "" && value == "" {
		return nil, nil
	}

	if s.file != "" {
		var err error
		if value, err = readSecret(s.file); err != nil {
			return nil, fmt.Errorf("quorate: the password or token: %w", err)
		}
	}
	s.value.Store(&value)
	return s, nil
}

func (s *secret) get() string {
	return *s.value.Load()
}

// reload reads the file again, and returns the secret. If the file cannot be used, that is the previous one.
func (s *secret) reload() string {
	if canReread(s.file) {
		if value, err := readSecret(s.file); err == nil {
			s.value.Store(&value)
		}
	}
	return s.get()
}

// readSecret returns the only line of a file that is not blank. Spaces may be part of a password.
func readSecret(file string) (string, error) {
	content, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}

	var lines []string
	for line := range strings.SplitSeq(decodeText(content), "\n") {
		if strings.TrimSpace(line) != "" {
			lines = append(lines, line)
		}
	}

	switch {
	case len(lines) != 1:
		return "", fmt.Errorf("%s has %d lines, but must have only the secret", file, len(lines))
	case !utf8.ValidString(lines[0]) || strings.Contains(lines[0], "\x00"):
		return "", fmt.Errorf("%s is not text: save it as UTF-8", file)
	}
	return lines[0], nil
}
