package quorate

import (
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"unicode"
)

// An endpoint is an entry of [Config.Endpoints]. crates/types/src/input/address.rs defines its forms.
type endpoint struct {
	host string
	port string // empty if host names SRV records
}

var hostName = regexp.MustCompile(`^[\w.-]+$`)

func parseEndpoint(text string, hasTLS bool) (endpoint, error) {
	fail := func(why string) (endpoint, error) {
		return endpoint{}, fmt.Errorf("quorate: the endpoint %q %s", text, why)
	}

	rest := unquote(text)
	if scheme, after, ok := strings.Cut(rest, "://"); ok {
		switch scheme = strings.ToLower(scheme); {
		case scheme == "https" && !hasTLS:
			return fail("asks for TLS, which is off")
		case scheme == "http" && hasTLS:
			return fail("asks for plain text, but TLS is on")
		case scheme != "http" && scheme != "https":
			return fail("has a scheme other than http or https")
		}
		rest = after
	}

	host, port, _ := net.SplitHostPort(strings.TrimRight(rest, "/"))
	_, portErr := strconv.ParseUint(port, 10, 16)
	_, addressErr := netip.ParseAddr(host)
	switch {
	case portErr != nil && host == "srv" && hostName.MatchString(port):
		return endpoint{host: port}, nil
	case portErr == nil && host == "":
		// As everywhere in Go, this means the local machine.
		return endpoint{"localhost", port}, nil
	case portErr == nil && (addressErr == nil || hostName.MatchString(host)):
		return endpoint{host, port}, nil
	}
	return fail("does not have the form host:port or srv:NAME")
}

func (e endpoint) isSRV() bool {
	return e.port == ""
}

func (e endpoint) String() string {
	if e.isSRV() {
		return "srv:" + e.host
	}
	return net.JoinHostPort(e.host, e.port)
}

// splitEndpoints splits a list at commas, semicolons and white space.
func splitEndpoints(list string) []string {
	return strings.FieldsFunc(unquote(list), func(r rune) bool { return r == ',' || r == ';' || unicode.IsSpace(r) })
}

// unquote removes the quotes that some files of variables leave around a value.
func unquote(text string) string {
	text = strings.TrimSpace(strings.TrimPrefix(text, byteOrderMark))
	for _, quote := range []string{`"`, `'`} {
		if strings.Count(text, quote) == 2 && strings.HasPrefix(text, quote) && strings.HasSuffix(text, quote) {
			return strings.TrimSpace(text[1 : len(text)-1])
		}
	}
	return text
}
