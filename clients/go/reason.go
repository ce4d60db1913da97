package quorate

// A Reason is the stable name of a failure, as in [Error.Reason]. The commands print the same names, and the manual gives
// the remedy for each in docs/api.md. A newer cluster can add reasons.
type Reason = string

// These reasons mean that the call cannot succeed as it is.
const (
	ReasonInvalid          Reason = "invalid"           // an argument or an option is wrong
	ReasonTooLarge         Reason = "too_large"         // a request, a response or the stored data exceeds a limit
	ReasonCompacted        Reason = "compacted"         // see [ErrCompacted]
	ReasonFutureRevision   Reason = "future_revision"   // the cluster has not reached the revision
	ReasonLockLost         Reason = "lock_lost"         // a guard has failed
	ReasonLeaseNotFound    Reason = "lease_not_found"   // see [ErrLeaseLost]
	ReasonLeaseExists      Reason = "lease_exists"      // the id of a new lease is in use
	ReasonNoCredentials    Reason = "no_credentials"    // the cluster requires a login
	ReasonInvalidToken     Reason = "invalid_token"     // the token is wrong, or has expired
	ReasonLoginFailed      Reason = "login_failed"      // the user name or the password is wrong
	ReasonPermissionDenied Reason = "permission_denied" // the user's roles do not allow the call
	ReasonWrongCluster     Reason = "wrong_cluster"     // the endpoints lead to another cluster
	ReasonProtocol         Reason = "protocol"          // the endpoints lead to another program
)

// These reasons need an operator.
const (
	ReasonNoSpace       Reason = "no_space"       // a member's disk is full
	ReasonAlarm         Reason = "alarm"          // an etcd alarm is raised
	ReasonChangeRefused Reason = "change_refused" // the write needs `quorate upgrade`
)

// These reasons can pass by themselves, so the client has usually retried until the call's context ended.
const (
	ReasonCanceled       Reason = "canceled"        // the context was cancelled, or the client was closed
	ReasonDeadline       Reason = "deadline"        // the time is up
	ReasonConnection     Reason = "connection"      // a member is unreachable or silent
	ReasonUnknownOutcome Reason = "unknown_outcome" // a member cannot tell whether the write was applied
	ReasonOverloaded     Reason = "overloaded"      // a member has reached a limit
	ReasonNoLeader       Reason = "no_leader"       // the members have no Raft leader
	ReasonNoQuorum       Reason = "no_quorum"       // the Raft leader cannot reach a majority
	ReasonNotLeader      Reason = "not_leader"      // the read's level needs the Raft leader
	ReasonNotReady       Reason = "not_ready"       // a member is starting, catching up or cut off
	ReasonShuttingDown   Reason = "shutting_down"   // a member is shutting down
	ReasonStopped        Reason = "stopped"         // a member has failed
	ReasonRemoved        Reason = "removed"         // a member has left the cluster
	ReasonWrongRoute     Reason = "wrong_route"     // no endpoint matches the read's [Route]
	ReasonLeaseExpired   Reason = "lease_expired"   // the Raft leader cannot serve the level [Lease]
	ReasonTooStale       Reason = "too_stale"       // no member satisfies [WithMaxAge]
	ReasonWaitTimeout    Reason = "wait_timeout"    // a member has not reached the revision of a [Session] read
	ReasonSessionExpired Reason = "session_expired" // an outage has outlasted the record of the client's writes
	ReasonSessionSeq     Reason = "session_seq"     // a late copy of a write was rejected
)
