// Package testcluster runs real members for tests, and breaks the connections to them.
package testcluster

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
)

// A Cluster is a run of `quorate cluster run`, on free ports. It ends at the latest with this process.
type Cluster struct {
	Endpoints []string
	Env       map[string]string // the variables by which clients find the cluster

	launcher *exec.Cmd
	input    io.Closer
}

// Start starts a cluster of the program in QUORATE_BIN, or else of the installed one. Each setting is an option of
// `quorate cluster run` such as "--nodes=5", or a variable for the members such as "QUORATE_TOKEN_TTL=1s".
func Start(settings ...string) (*Cluster, error) {
	// With the default timeouts, members on a busy machine take each other for dead.
	launcher := command("cluster", "run")
	launcher.Env = append(launcher.Env,
		"QUORATE_HEARTBEAT=150ms", "QUORATE_ELECTION_TIMEOUT_MIN=500ms", "QUORATE_ELECTION_TIMEOUT_MAX=1s")
	for _, setting := range settings {
		if strings.HasPrefix(setting, "--") {
			launcher.Args = append(launcher.Args, setting)
		} else {
			launcher.Env = append(launcher.Env, setting)
		}
	}

	// The cluster lasts until cat's input is closed.
	launcher.Args = append(launcher.Args, "--", "sh", "-c", "env | grep -E '^QUORATE_(ENDPOINTS|CL)'; echo; cat")
	launcher.Stderr = os.Stderr
	input, err := launcher.StdinPipe()
	if err != nil {
		return nil, err
	}
	output, err := launcher.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := launcher.Start(); err != nil {
		return nil, fmt.Errorf("set QUORATE_BIN to the absolute path of the quorate program: %w", err)
	}

	c := &Cluster{Env: map[string]string{}, launcher: launcher, input: input}
	for lines := bufio.NewScanner(output); lines.Scan() && lines.Text() != ""; {
		name, value, _ := strings.Cut(lines.Text(), "=")
		c.Env[name] = value
	}
	if c.Env["QUORATE_ENDPOINTS"] == "" {
		return nil, fmt.Errorf("the cluster did not start: %v", c.Stop())
	}

	c.Endpoints = strings.Split(c.Env["QUORATE_ENDPOINTS"], ",")
	return c, nil
}

// Stop kills the members, and deletes their data.
func (c *Cluster) Stop() error {
	c.input.Close()
	return c.launcher.Wait()
}

// Command returns a quorate command for this cluster, such as "cluster", "pause", "leader".
func (c *Cluster) Command(arguments ...string) *exec.Cmd {
	// The default timeout is too short for a busy machine. The commands for a local cluster have no such option.
	if arguments[0] != "cluster" {
		arguments = append([]string{"--timeout=1m"}, arguments...)
	}

	cmd := command(arguments...)
	for name, value := range c.Env {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	return cmd
}

// command leaves out the caller's variables, which could name another cluster.
func command(arguments ...string) *exec.Cmd {
	cmd := exec.Command(cmp.Or(os.Getenv("QUORATE_BIN"), "quorate"), arguments...)
	for _, variable := range os.Environ() {
		if !strings.HasPrefix(variable, "QUORATE_") {
			cmd.Env = append(cmd.Env, variable)
		}
	}
	return cmd
}
