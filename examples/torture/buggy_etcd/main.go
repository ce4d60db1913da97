// Runs the etcd on the PATH, or the one that REAL_ETCD names, with the bug that BUG names:
//
//	BUG=silent-watches quorate torture --store etcd --program ./buggy_etcd --out run
//
// This process becomes etcd, so that the test's signals reach the member. Most bugs are in a child process, which is a
// proxy on the member's client port. `buggy_etcd proxy LISTEN TARGET` runs only the proxy, until its input ends.
package main

import (
	"cmp"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"time"
)

const noFsync = "no-fsync"

func main() {
	name, args := os.Getenv("BUG"), os.Args[1:]
	if len(args) == 3 && args[0] == "proxy" {
		runProxy(bugs[name], args[1], args[2])
		return
	}

	etcd, err := exec.LookPath(cmp.Or(os.Getenv("REAL_ETCD"), "etcd"))
	check(err)
	if _, isKnown := bugs[name]; !isKnown && name != noFsync {
		log.Fatalf("BUG must be %s or one of %v", noFsync, slices.Sorted(maps.Keys(bugs)))
	}

	if name == noFsync {
		args = append(args, "--unsafe-no-fsync")
	} else if flag := slices.Index(args, "--listen-client-urls"); flag >= 0 {
		args[flag+1] = "http://" + startProxy(args[flag+1][len("http://"):])
	}
	check(syscall.Exec(etcd, append([]string{etcd}, args...), os.Environ()))
}

// startProxy starts a proxy that listens on `public`, and returns the address at which it expects etcd.
func startProxy(public string) string {
	_, port, err := net.SplitHostPort(public)
	check(err)
	private := net.JoinHostPort("127.0.0.2", port)

	self, err := os.Executable()
	check(err)
	input, lifeline, err := os.Pipe()
	check(err)
	proxy := exec.Command(self, "proxy", public, private)
	proxy.Stdin, proxy.Stderr = input, os.Stderr
	check(proxy.Start())

	// etcd inherits this duplicate, so the proxy's input ends when etcd dies.
	_, err = syscall.Dup(int(lifeline.Fd()))
	check(err)
	return private
}

func runProxy(planted bug, public, private string) {
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()

	// The proxy of the member's previous process may still have the port.
	listener, err := net.Listen("tcp", public)
	for attempt := 0; err != nil && attempt < 100; attempt++ {
		time.Sleep(50 * time.Millisecond)
		listener, err = net.Listen("tcp", public)
	}
	check(err)
	fmt.Println("listening on", public)
	check(serve(listener, private, planted))
}

func check(err error) {
	if err != nil {
		log.Fatal("buggy_etcd: ", err)
	}
}
