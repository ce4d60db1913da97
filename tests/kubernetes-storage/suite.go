// Package suite pins the version of Kubernetes' storage tests. `make kubernetes-storage` runs them, unchanged,
// against Quorate.
package suite

import (
	// The package whose tests are run.
	_ "k8s.io/apiserver/pkg/storage/etcd3"
	// The packages with which those tests start a server.
	_ "k8s.io/apiserver/pkg/storage/etcd3/testserver"
)
