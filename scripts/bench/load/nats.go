package main

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	bucketName = "bench"
	// A bucket is a stream with this name, and each key is a subject with this prefix.
	streamName    = "KV_" + bucketName
	subjectPrefix = "$KV." + bucketName + "."

	newBucketWait = 30 * time.Second
)

// natsBucket is a key-value bucket with three replicas. The client of NATS has no lock.
type natsBucket struct {
	bucket jetstream.KeyValue
	// Only the client's older interface lets a read of a bucket choose the stream's leader.
	streams nats.JetStreamContext
}

func connectToNats(endpoint string) (connection, error) {
	server, err := nats.Connect(endpoint, nats.IgnoreDiscoveredServers())
	if err != nil {
		return nil, err
	}

	bucket, err := openBucket(must(jetstream.New(server)))
	return natsBucket{bucket, must(server.JetStream())}, err
}

func openBucket(streams jetstream.JetStream) (jetstream.KeyValue, error) {
	bucket, err := streams.KeyValue(context.Background(), bucketName)
	if !errors.Is(err, jetstream.ErrBucketNotFound) {
		return bucket, err
	}

	config := jetstream.KeyValueConfig{Bucket: bucketName, Replicas: 3, Storage: jetstream.FileStorage}
	return streams.CreateKeyValue(context.Background(), config)
}

// create waits for a new bucket, because the other servers learn of its leader only after it is reported as created.
func (n natsBucket) create(key string, value []byte) error {
	deadline := time.Now().Add(newBucketWait)
	for {
		err := n.put(key, value)
		if !errors.Is(err, jetstream.ErrNoStreamResponse) || time.Now().After(deadline) {
			return err
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (n natsBucket) put(key string, value []byte) error {
	_, err := n.bucket.Put(context.Background(), key, value)
	return err
}

// get is not linearizable, because the stream's leader answers without asking a quorum.
func (n natsBucket) get(key string) ([]byte, error) {
	message, err := n.streams.GetLastMsg(streamName, subjectPrefix+key)
	if err != nil {
		return nil, err
	}
	return message.Data, nil
}

// localGet is a bucket's usual read, which any replica may answer.
func (n natsBucket) localGet(key string) ([]byte, error) {
	entry, err := n.bucket.Get(context.Background(), key)
	if err != nil {
		return nil, err
	}
	return entry.Value(), nil
}
