package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// A cluster is three members that `quorate cluster run` has started.
type cluster struct {
	program, dir string
	environment  []string
	endpoints    []string
	launcher     *exec.Cmd
	// The cluster runs until this pipe is closed, so it also ends if this program is killed.
	lifeline io.Closer
}

// startCluster starts members with the given variables, and waits until they are ready.
func startCluster(program, dir string, settings []string) (*cluster, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	c := &cluster{program: program, dir: dir}
	c.environment = append(append(os.Environ(), settings...), "QUORATE_TEST_DISK="+c.delayFile())
	c.launcher = c.command("run", "--direct", "--", "sh", "-c", `echo "$QUORATE_ENDPOINTS"; cat`)
	c.launcher.Stderr = os.Stderr
	var err error
	if c.lifeline, err = c.launcher.StdinPipe(); err != nil {
		return nil, err
	}
	output, err := c.launcher.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := c.launcher.Start(); err != nil {
		return nil, err
	}
	endpoints, err := bufio.NewReader(output).ReadString('\n')
	if err != nil {
		return nil, fmt.Errorf("the cluster did not start: %v", c.launcher.Wait())
	}
	c.endpoints = strings.Split(strings.TrimSpace(endpoints), ",")
	return c, nil
}

func (c *cluster) stop() {
	c.lifeline.Close()
	c.launcher.Wait()
}

// command prepares a subcommand of `quorate cluster`.
func (c *cluster) command(arguments ...string) *exec.Cmd {
	command := exec.Command(c.program, append([]string{"cluster", "--dir", filepath.Join(c.dir, "cluster")}, arguments...)...)
	command.Env = c.environment
	return command
}

// control runs a subcommand, such as pause, for each of the members.
func (c *cluster) control(subcommand string, members []int) error {
	for _, member := range members {
		if output, err := c.command(subcommand, strconv.Itoa(member)).CombinedOutput(); err != nil {
			return fmt.Errorf("cannot %s member %d: %v: %s", subcommand, member, err, output)
		}
	}
	return nil
}

// members waits for a leader. It returns the ids of all members, beginning with the leader's.
func (c *cluster) members() ([]int, error) {
	for deadline := time.Now().Add(recoveryTimeout); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		var status struct{ Leader int }
		output, err := c.command("status", "-o", "json").Output()
		if err == nil && json.Unmarshal(output, &status) == nil && status.Leader != 0 {
			return []int{status.Leader, status.Leader%3 + 1, (status.Leader+1)%3 + 1}, nil
		}
	}
	return nil, fmt.Errorf("no leader was elected within %v", recoveryTimeout)
}

// stallDisks blocks every sync of every member for the given time.
func (c *cluster) stallDisks(duration time.Duration) error {
	if err := os.WriteFile(c.delayFile(), []byte(fmt.Sprint(duration.Milliseconds())), 0o600); err != nil {
		return err
	}
	time.Sleep(duration)
	return os.Remove(c.delayFile())
}

// delayFile returns the file from which the members read how many milliseconds each sync must wait.
func (c *cluster) delayFile() string {
	return filepath.Join(c.dir, "sync-delay")
}
