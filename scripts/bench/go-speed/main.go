// Compares the Go module with etcd's client. go-speed.sh runs it on Quorate, and then on etcd.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"quorate.invalid/quorate"
)

func main() {
	endpoints := flag.String("endpoints", "", "the members, separated by commas")
	pids := flag.String("pids", "", "their process ids, separated by commas")
	costsFile := flag.String("costs", "", "the file that takes the module's CPU times to the run on etcd")
	isOnEtcd := flag.Bool("on-etcd", false, "whether the members are etcd's")
	rounds := flag.Int("rounds", 15, "the turns of each client for a rate")
	duration := flag.Duration("time", 200*time.Millisecond, "the length of a turn")
	flag.Parse()

	members := strings.Split(*endpoints, ",")
	meter := meter{pids: strings.Split(*pids, ","), turn: *duration}
	etcd := connectEtcd(members)
	defer etcd.Close()

	if *isOnEtcd {
		var ours map[string][]cost
		check(json.Unmarshal(must(os.ReadFile(*costsFile)), &ours))
		fillStore(etcd)
		printCosts(ours, meter.measure(etcdCalls(etcd)))
		return
	}

	module := must(quorate.New(quorate.Config{Endpoints: members}))
	defer module.Close()
	if *rounds > 0 {
		compareRates(module, etcd, *rounds, *duration)
		fmt.Println()
	}

	fillStore(etcd)
	etcd.Close()
	check(os.WriteFile(*costsFile, must(json.Marshal(meter.measure(moduleCalls(module)))), 0o600))
}

func connectEtcd(endpoints []string) *clientv3.Client {
	return must(clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()}))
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
