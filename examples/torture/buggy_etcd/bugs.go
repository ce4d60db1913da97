package main

import (
	"encoding/binary"
	"math/rand/v2"
)

// An edit returns the replacement of a protobuf message, or nil to drop the message.
type edit func(message []byte) []byte

// A bug has the edits of requests and responses, by the name of the gRPC method.
type bug struct {
	requests, responses map[string]edit
}

// The numbers of fields in etcd's rpc.proto.
const (
	rangeSerializable = 7
	deleteRangeEnd    = 2
	watchCreated      = 3
	grantRequestTTL   = 1
	leaseResponseTTL  = 3
)

var bugs = map[string]bug{
	"serializable-store": {requests: map[string]edit{"Range": makeSerializable}},
	"narrow-deletes":     {requests: map[string]edit{"DeleteRange": dropRangeEnd}},
	"lossy-watches":      {responses: map[string]edit{"Watch": dropUpdates(0.01)}},
	"silent-watches":     {responses: map[string]edit{"Watch": dropUpdates(1)}},
	// Leases last a thousand times as long as their holders are told.
	"immortal-leases": {
		requests:  map[string]edit{"LeaseGrant": lengthenTTL},
		responses: map[string]edit{"LeaseGrant": shortenTTL, "LeaseKeepAlive": shortenTTL},
	},
}

func makeSerializable(request []byte) []byte {
	return set(request, rangeSerializable, 1)
}

// dropRangeEnd appends an empty range_end, so that only the first key is deleted.
func dropRangeEnd(request []byte) []byte {
	return append(request, deleteRangeEnd<<3|2, 0)
}

// dropUpdates drops a share of a watch's responses, but never the one that confirms the watch.
func dropUpdates(share float64) edit {
	return func(response []byte) []byte {
		if get(response, watchCreated) == 0 && rand.Float64() < share {
			return nil
		}
		return response
	}
}

func lengthenTTL(request []byte) []byte {
	return set(request, grantRequestTTL, get(request, grantRequestTTL)*1000)
}

func shortenTTL(response []byte) []byte {
	return set(response, leaseResponseTTL, get(response, leaseResponseTTL)/1000)
}

// set appends an integer field. In protobuf, the last occurrence of a field counts.
func set(message []byte, field, value uint64) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(message, field<<3), value)
}

// get returns an integer field, or 0. etcd's messages have only varints and fields with a length.
func get(message []byte, field uint64) uint64 {
	next := func() uint64 {
		number, size := binary.Uvarint(message)
		message = message[size:]
		return number
	}

	for len(message) > 0 {
		tag := next()
		number := next()
		if tag == field<<3 {
			return number
		}
		if hasLength := tag&7 == 2; hasLength {
			message = message[number:]
		}
	}
	return 0
}
