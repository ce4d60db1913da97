package quorate

import (
	"errors"

	"quorate.invalid/quorate/internal/pb"
)

// A limitKind says what to do about a limit that is full.
type limitKind int

const (
	noLimit      limitKind = iota
	limitLoad              // room returns by itself, so wait as advised, and retry
	limitMember            // one member has no room, so try the others first
	limitCluster           // waiting may not help, so fail soon
	limitSession           // acknowledge the stored responses, and retry with a new sequence number
)

const indexLimit = "index_bytes_max"

// kindsByName supplies the kinds that members of 0.3.0 do not send. A test compares it with crates/types/src/capacity.rs.
var kindsByName = map[string]limitKind{
	"limits.inflight_reads_max":                      limitLoad,
	"limits.inflight_writes_max":                     limitLoad,
	"limits.client_bytes_max":                        limitLoad,
	"the memory for peers":                           limitLoad,
	"the memory for probes":                          limitLoad,
	"concurrent backups per member":                  limitLoad,
	"the number of failed logins from this address":  limitLoad,
	"the number of passwords that wait to be hashed": limitLoad,

	"limits.connections_max":         limitMember,
	"the memory for waiters":         limitMember,
	"limits.watches_max":             limitMember,
	"the memory for watches":         limitMember,
	"the memory for long watch keys": limitMember,
	"limits.watches_per_stream_max":  limitMember,

	"limits.leases_max":                           limitCluster,
	"limits.sessions_max":                         limitCluster,
	"the memory for sessions":                     limitCluster,
	"calls that wait for one lock with one lease": limitCluster,
	"raised alarms":                               limitCluster,
	indexLimit:                                    limitCluster,
	"the memory for leases":                       limitCluster,

	"unacknowledged responses of a session":             limitSession,
	"bytes of unacknowledged responses of a session":    limitSession,
	"bytes of unacknowledged responses of all sessions": limitSession,
	"the memory for stored responses":                   limitSession,
}

// limitKindOf returns the kind of the limit that err reports as full, or noLimit.
func limitKindOf(err error) limitKind {
	if e, ok := errors.AsType[*Error](err); ok && e != nil {
		return e.limitKind
	}
	return noLimit
}

// limitKindIn returns the kind of the limit that a member has reported.
func limitKindIn(detail *pb.ErrorDetail) limitKind {
	switch detail.GetLimit().GetKind() {
	case pb.ErrorDetail_Limit_LOAD:
		return limitLoad
	case pb.ErrorDetail_Limit_MEMBER:
		return limitMember
	case pb.ErrorDetail_Limit_CLUSTER:
		return limitCluster
	case pb.ErrorDetail_Limit_SESSION:
		return limitSession
	}

	// The index is only overloaded while a compaction makes room.
	name := detail.GetLimit().GetName()
	if detail.GetReason() == pb.Reason_OVERLOADED && (kindsByName[name] == noLimit || name == indexLimit) {
		return limitLoad
	}
	return kindsByName[name]
}
