package main

import (
	"os"
	"strings"

	"quorate.invalid/quorate"
)

// connect builds a client from the environment and the options of the request.
func connect(r request) (*quorate.Client, error) {
	if r.ClusterID == 0 {
		return quorate.NewFromEnv()
	}

	endpoints := strings.Split(os.Getenv("QUORATE_ENDPOINTS"), ",")
	return quorate.New(quorate.Config{Endpoints: endpoints, ClusterID: r.ClusterID})
}
