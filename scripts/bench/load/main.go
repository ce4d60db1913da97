// Command load measures a store through the Go client of Quorate, etcd, ZooKeeper or NATS.
//
// It follows `quorate bench`, so that their figures can be compared. Each client starts an operation when its last one
// has completed, and an operation counts if it starts after the warm-up and before the end. The options and the fields
// of the JSON report have the same names too. The first error ends the program.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// A connection is shared by several clients.
type connection interface {
	// create makes a key exist, with this value.
	create(key string, value []byte) error
	put(key string, value []byte) error
	// get is the strongest read that the store offers.
	get(key string) ([]byte, error)
	// localGet lets a member answer from its own copy.
	localGet(key string) ([]byte, error)
}

// A locker is a connection whose client has a lock.
type locker interface {
	// lockCycle returns an operation that takes the lock, and releases it.
	lockCycle(name string) (operation, error)
}

// A caller is a connection that has the further workloads of calls_module.go and calls_etcd.go.
type caller interface {
	// calls returns one client's operations by name. No other client or workload uses keys that start with own.
	calls(own string) map[string]operation
}

type operation func() error

var connectors = map[string]func(endpoints string) (connection, error){
	"quorate":   connectToQuorate,
	"etcd":      connectToEtcd,
	"zookeeper": connectToZooKeeper,
	"nats":      connectToNats,
}

var (
	library     = flag.String("client", "", "quorate, etcd, zookeeper or nats")
	endpoints   = flag.String("endpoints", "", "comma-separated members; only one for ZooKeeper and NATS")
	workload    = flag.String("workload", "put", "put, get, local-get, lock, own-lock, a call or a crowd; create and fill write their keys")
	clients     = flag.Int("clients", 1, "concurrent operations")
	connections = flag.Int("connections", 8, "connections that the clients share")
	keyCount    = flag.Int("keys", 1000, "number of keys")
	valueSize   = flag.Int("value-size", 256, "bytes in each value")
	warmup      = flag.Duration("warmup", time.Second, "time before the measurement")
	duration    = flag.Duration("duration", 5*time.Second, "length of the measurement")
	serverPids  = flag.String("server-pids", "", "comma-separated process ids of the members")
)

type report struct {
	OpsPerSecond float64 `json:"ops_per_s"`
	P50          float64 `json:"p50_ms"`
	P99          float64 `json:"p99_ms"`
	ServerCPU    float64 `json:"server_cpu_us_per_op"`
	ClientCPU    float64 `json:"client_cpu_us_per_op"`
}

func main() {
	log.SetFlags(0)
	flag.Parse()
	connect, ok := connectors[*library]
	if !ok {
		log.Fatalf("-client is %q: it must be quorate, etcd, zookeeper or nats", *library)
	}

	shared := make([]connection, min(*connections, *clients))
	for i := range shared {
		shared[i] = must(connect(*endpoints))
		if closer, ok := shared[i].(io.Closer); ok {
			defer closer.Close()
		}
	}

	keys := make([]string, *keyCount)
	for i := range keys {
		keys[i] = fmt.Sprintf("bench-%08d", i)
	}

	if *workload == "fill" {
		fillStore(must(newEtcdClient(*endpoints)))
		return
	}
	if *workload == "create" {
		for _, key := range keys {
			check(shared[0].create(key, randomValue()))
		}
		return
	}

	if g, ok := shared[0].(gatherer); ok {
		// The name is new, so that the holders of an earlier run cannot be in the way.
		if setUp, ok := g.crowds(fmt.Sprint(*workload, "-", os.Getpid()))[*workload]; ok {
			check(json.NewEncoder(os.Stdout).Encode(measureCrowd(setUp())))
			return
		}
	}

	operations := make([]operation, *clients)
	for client := range operations {
		operations[client] = must(prepare(shared[client%len(shared)], client, keys))
	}
	check(json.NewEncoder(os.Stdout).Encode(measure(operations)))
}

// prepare returns the operation that one client repeats.
func prepare(through connection, client int, keys []string) (operation, error) {
	anyKey := func() string { return keys[rand.IntN(len(keys))] }

	switch *workload {
	case "put":
		value := randomValue()
		return func() error { return through.put(anyKey(), value) }, nil
	case "get":
		return func() error { return checkValue(through.get(anyKey())) }, nil
	case "local-get":
		return func() error { return checkValue(through.localGet(anyKey())) }, nil
	case "second-with-1000-mirrors":
		return secondWithMirrors(through)
	case "lock", "own-lock":
		// The name is new, so that the holders of an earlier run cannot be in the way.
		name := fmt.Sprint("lock-", os.Getpid())
		if *workload == "own-lock" {
			name += fmt.Sprint("-", client)
		}
		if locks, ok := through.(locker); ok {
			return locks.lockCycle(name)
		}
	}

	if calls, ok := through.(caller); ok {
		if call, ok := calls.calls(fmt.Sprintf("%s/%d/", *workload, client))[*workload]; ok {
			return call, nil
		}
	}
	return nil, fmt.Errorf("%s has no workload %q", *library, *workload)
}

func measure(operations []operation) report {
	from := time.Now().Add(*warmup)
	end := from.Add(*duration)

	var running sync.WaitGroup
	latencies := make([][]time.Duration, len(operations))
	for client, operate := range operations {
		running.Go(func() { latencies[client] = repeat(operate, from, end) })
	}

	servers := serverProcesses()
	time.Sleep(time.Until(from))
	serverBefore, clientBefore := cpuTime(servers...), cpuTime(os.Getpid())
	time.Sleep(time.Until(end))
	serverCPU, clientCPU := cpuTime(servers...)-serverBefore, cpuTime(os.Getpid())-clientBefore

	// The operations in flight may be the slowest.
	running.Wait()
	all := slices.Concat(latencies...)
	if len(all) == 0 {
		log.Fatal("no operation has started during the measurement")
	}
	return summarize(all, *duration, serverCPU, clientCPU)
}

func serverProcesses() (pids []int) {
	for pid := range strings.FieldsFuncSeq(*serverPids, func(r rune) bool { return r == ',' }) {
		pids = append(pids, must(strconv.Atoi(pid)))
	}
	return pids
}

// summarize reports on operations that have taken these times together.
func summarize(latencies []time.Duration, elapsed, serverCPU, clientCPU time.Duration) report {
	slices.Sort(latencies)
	count := float64(len(latencies))
	return report{
		OpsPerSecond: count / elapsed.Seconds(),
		P50:          latencies[len(latencies)/2].Seconds() * 1e3,
		P99:          latencies[len(latencies)*99/100].Seconds() * 1e3,
		ServerCPU:    serverCPU.Seconds() * 1e6 / count,
		ClientCPU:    clientCPU.Seconds() * 1e6 / count,
	}
}

// repeat runs one client, and returns the latencies that count.
func repeat(operate operation, from, end time.Time) []time.Duration {
	var latencies []time.Duration
	for start := time.Now(); start.Before(end); start = time.Now() {
		check(operate())
		if start.After(from) {
			latencies = append(latencies, time.Since(start))
		}
	}
	return latencies
}

func randomValue() []byte {
	value := make([]byte, *valueSize)
	for i := range value {
		value[i] = byte(rand.Uint32())
	}
	return value
}

func checkValue(value []byte, err error) error {
	if err == nil && len(value) != *valueSize {
		return fmt.Errorf("a get has returned %d bytes instead of %d", len(value), *valueSize)
	}
	return err
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func errorOf[T any](_ T, err error) error {
	return err
}
