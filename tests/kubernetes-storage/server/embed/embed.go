// Package embed stands in for etcd's package of the same name. It has only what Kubernetes' storage tests use,
// and starts a cluster of the binary in QUORATE_BIN.
package embed

import (
	"bufio"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// Config has the settings that the tests assign. Only WatchProgressNotifyInterval has an effect, because
// `quorate cluster run` chooses its own ports and directory.
type Config struct {
	WatchProgressNotifyInterval time.Duration

	Name, Dir, InitialCluster             string
	ListenPeerUrls, AdvertisePeerUrls     []url.URL
	ListenClientUrls, AdvertiseClientUrls []url.URL
	ClientTLSInfo                         transport.TLSInfo
	UnsafeNoFsync                         bool
	ZapLoggerBuilder                      any
}

func NewConfig() *Config { return &Config{} }

func (*Config) InitialClusterFromName(string) string { return "" }

func NewZapLoggerBuilder(any) any { return nil }

// Etcd is a running cluster.
type Etcd struct {
	Server *Server
	errors chan error
}

// StartEtcd starts a cluster, and waits until it is ready. The cluster runs until its standard input is closed,
// so it also ends if the tests crash.
func StartEtcd(config *Config) (*Etcd, error) {
	run := exec.Command(os.Getenv("QUORATE_BIN"), "cluster", "run", "--direct", "--",
		"sh", "-c", `echo "$QUORATE_ENDPOINTS"; cat`)
	run.Env, run.Stderr = os.Environ(), os.Stderr
	if interval := config.WatchProgressNotifyInterval; interval > 0 {
		run.Env = append(run.Env, fmt.Sprintf("QUORATE_WATCH_PROGRESS_INTERVAL=%dms", interval.Milliseconds()))
	}
	input, err := run.StdinPipe()
	if err != nil {
		return nil, err
	}
	output, err := run.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := run.Start(); err != nil {
		return nil, fmt.Errorf("cannot run QUORATE_BIN: %w", err)
	}
	endpoints, err := bufio.NewReader(output).ReadString('\n')
	if err != nil {
		return nil, fmt.Errorf("the cluster did not start: %v", run.Wait())
	}
	first, _, _ := strings.Cut(strings.TrimSpace(endpoints), ",")
	return &Etcd{Server: &Server{run: run, input: input, endpoint: first}, errors: make(chan error)}, nil
}

// Close stops the cluster, and deletes its data.
func (e *Etcd) Close() {
	e.Server.Stop()
	close(e.errors)
}

// Err reports nothing. If a member fails, so do the test's requests.
func (e *Etcd) Err() <-chan error { return e.errors }

// Server is the member that a test connects to. The tests expect a single one: they assume that a watch
// without a revision starts after their last write.
type Server struct {
	run      *exec.Cmd
	input    io.Closer
	endpoint string
}

func (s *Server) ReadyNotify() <-chan struct{} {
	ready := make(chan struct{})
	close(ready)
	return ready
}

func (s *Server) Stop() {
	s.input.Close()
	s.run.Wait()
}

func (s *Server) Cluster() *Server { return s }

func (s *Server) ClientURLs() []string { return []string{"http://" + s.endpoint} }
