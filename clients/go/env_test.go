package quorate

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func writeFile(t *testing.T, content string) string {
	file := filepath.Join(t.TempDir(), "file")
	is(t, os.WriteFile(file, []byte(content), 0o600), nil)
	return file
}

// configOf reads settings such as "USER=shop" as if they were the variables.
func configOf(settings ...string) (Config, error) {
	return configFrom(func(name string) string {
		for _, setting := range settings {
			if value, ok := strings.CutPrefix("QUORATE_"+setting, name+"="); ok {
				return value
			}
		}
		return ""
	})
}

func TestASecretIsReadHoweverItWasSaved(t *testing.T) {
	for _, content := range []string{"a b", "\ufeffa b\r\n", "\na b\r\r", "\xff\xfea\x00 \x00b\x00\n\x00", "\xfe\xff\x00a\x00 \x00b"} {
		equal(t, must(readSecret(writeFile(t, content))), "a b")
	}
	for _, content := range []string{"", "a\nb", "a\x00b\x00", "\xe9"} {
		equal(t, errorOf(readSecret(writeFile(t, content))) != nil, true)
	}
}

func TestCredentialsMeanWhatTheyMeanToTheCommands(t *testing.T) {
	for settings, want := range map[string][3]string{
		"USER=shop:a:b":                {"shop", "a:b", ""},
		"USER=a:b PASSWORD=c":          {"a:b", "c", ""},
		"USER=shop PASSWORD=a TOKEN=b": {"shop", "a", ""},
		"TOKEN=b":                      {"", "", "b"},
	} {
		config := must(configOf(strings.Fields(settings)...))
		equal(t, [3]string{config.Username, config.Password, config.Token}, want)
	}
}

func TestCertificatesAreReadHoweverTheyWereSaved(t *testing.T) {
	public, private, _ := ed25519.GenerateKey(nil)
	der := must(x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, private))
	key := writeFile(t, string(must(x509.MarshalPKCS8PrivateKey(private))))
	text := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))

	for _, content := range []string{string(der), "\ufeff" + text, strings.ReplaceAll(text, "\n", "\r\n  ")} {
		file := writeFile(t, content)
		config := must(configOf("CLIENT_TLS_CA="+file, "CLIENT_TLS_CERT="+file, "CLIENT_TLS_KEY="+key))
		equal(t, config.TLS.Certificates[0].Certificate, [][]byte{der})
	}
	equal(t, errorOf(configOf("CLIENT_TLS_CA="+writeFile(t, "other"))) != nil, true)
}
