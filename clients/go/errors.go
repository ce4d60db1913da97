package quorate

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate.invalid/quorate/internal/pb"
)

// Test for these errors with [errors.Is].
var (
	// ErrUnknownOutcome means that a write may have been applied, or may still be. Test for it first, because such
	// an error also matches its cause, such as [context.DeadlineExceeded] or [ErrLockLost].
	ErrUnknownOutcome = errors.New("quorate: the write may have been applied")

	// ErrLockLost means that a lock or a leadership has ended, so another process may have it by now.
	ErrLockLost = errors.New("quorate: the lock is lost")

	// ErrLeaseLost means that a lease has expired or was revoked, or that this process can no longer be sure of it.
	ErrLeaseLost = errors.New("quorate: the lease is lost")

	// ErrLocked means that [Client.TryLock] has found the lock busy.
	ErrLocked = errors.New("quorate: the lock is busy")

	// ErrNoLeader means that no candidate leads an election.
	ErrNoLeader = errors.New("quorate: the election has no leader")

	// ErrCompacted means that the cluster no longer has the requested revision. Read the current keys instead.
	ErrCompacted = errors.New("quorate: the revision was compacted")

	// ErrClosed means that [Client.Close] or [Mirror.Close] was called.
	ErrClosed = errors.New("quorate: the client is closed")
)

// An Error describes a failed call. Get it with [errors.As].
type Error struct {
	// Reason is a stable name, such as [ReasonNoSpace]. If the context has ended a call, Reason is that of the failure
	// that it was retrying, or else [ReasonDeadline] or [ReasonCanceled].
	Reason Reason

	// Message is an explanation for people.
	Message string

	// MaybeApplied reports whether the call's write may have been applied, or may still be. The error then matches
	// [ErrUnknownOutcome].
	MaybeApplied bool

	// RequestID identifies the failed request in the members' logs. It is empty unless a member has reported the error.
	RequestID string

	causes     []error
	remedy     remedy
	retryAfter time.Duration
	limit      string // the name of the limit that was reached
	limitKind  limitKind
	want, have uint64 // their meaning depends on the reason, as in ErrorDetail
	mayBeProxy bool   // whether a proxy may have responded with 404
}

func (e *Error) Error() string {
	if e.MaybeApplied {
		return "quorate: the write may have been applied: " + e.Message
	}
	return "quorate: " + e.Message
}

// Is reports whether e is one of this package's errors.
func (e *Error) Is(target error) bool {
	switch target {
	case ErrUnknownOutcome:
		return e.MaybeApplied
	case ErrLockLost:
		return e.Reason == ReasonLockLost
	case ErrLeaseLost:
		return e.Reason == ReasonLeaseNotFound
	case ErrCompacted:
		return e.Reason == ReasonCompacted
	}
	return false
}

// Unwrap returns the error and the cause of the context that has ended the call, if any.
func (e *Error) Unwrap() []error {
	return e.causes
}

// isUnableToServe reports whether e is about the state of one member, which another one may not share.
func (e *Error) isUnableToServe() bool {
	switch e.Reason {
	case ReasonNoLeader, ReasonNoQuorum, ReasonNotReady, ReasonStopped, ReasonRemoved, ReasonWrongCluster:
		return true
	}
	return false
}

// isSessionFull reports whether the cluster had no room to store a write's response. Repeating the request cannot be
// relied on to help, because the responses that fill the room may be those of the client's later writes.
func (e *Error) isSessionFull() bool {
	return e.limitKind == limitSession
}

// isQuota reports whether e is about the room for something that lasts, such as leases or watches. Unlike load,
// those do not pass by themselves, and the client's own calls may be what uses them up.
func (e *Error) isQuota() bool {
	return e.Reason == ReasonOverloaded && (e.limitKind == limitMember || e.limitKind == limitCluster)
}

// A remedy says what may help after an attempt has failed.
type remedy int

const (
	giveUp      remedy = iota
	retry              // the failure may pass, here or on another member
	backOff            // the member is overloaded
	logIn              // the token is missing or has expired
	askEachOnce        // another member may have newer data
	reroute            // the member does not match the read's route
	skipMember         // the address does not belong to this cluster
)

// fromDetail converts an error that a member has reported.
func fromDetail(detail *pb.ErrorDetail, message string) *Error {
	e := &Error{
		Reason:       strings.ToLower(detail.GetReason().String()),
		Message:      message,
		MaybeApplied: detail.GetMaybeCommitted(),
		RequestID:    detail.GetRequestId(),
		retryAfter:   milliseconds(detail.GetRetryAfterMs()),
		limit:        detail.GetLimit().GetName(),
		limitKind:    limitKindIn(detail),
		want:         detail.GetWant(),
		have:         detail.GetHave(),
	}
	if detail.GetReason() == pb.Reason_INVALID && detail.GetSubject() != "" {
		e.Reason = detail.GetSubject()
	}

	switch e.Reason {
	case ReasonNoCredentials, ReasonInvalidToken:
		e.remedy = logIn
	case ReasonTooStale, ReasonFutureRevision:
		e.remedy = askEachOnce
	case ReasonWrongRoute:
		e.remedy = reroute
	case ReasonWrongCluster:
		e.Message += " (after a restore or a rebuild, create a new client)"
		e.remedy = skipMember
	case ReasonOverloaded:
		if !e.isSessionFull() {
			e.remedy = backOff
		}
	default:
		// Every write has a sequence number, so repeating one with an unknown outcome is safe.
		if detail.GetRetryable() || detail.GetMaybeCommitted() {
			e.remedy = retry
		}
	}
	return e
}

// fromStatus converts an error of gRPC. wasSent says whether the request may have left this process.
func fromStatus(err error, endpoint string, wasSent bool) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}

	s := status.Convert(err)
	for _, detail := range s.Details() {
		if detail, ok := detail.(*pb.ErrorDetail); ok {
			return fromDetail(detail, s.Message())
		}
	}

	// Without details, the error comes from a broken connection, a proxy or another program.
	message := fmt.Sprintf("%s: %s", endpoint, s.Message())
	switch s.Code() {
	case codes.Unimplemented, codes.Unauthenticated, codes.PermissionDenied, codes.NotFound, codes.InvalidArgument:
		message = fmt.Sprintf("%s does not serve Quorate's client API: %s: %s", endpoint, s.Code(), s.Message())

		// gRPC turns HTTP's 404 into Unimplemented with an explanation. A member that lacks a method gives none.
		mayBeProxy := s.Code() == codes.Unimplemented && s.Message() != ""
		return &Error{Reason: ReasonProtocol, Message: message, remedy: skipMember, mayBeProxy: mayBeProxy}
	case codes.ResourceExhausted:
		return &Error{Reason: ReasonTooLarge, Message: message, MaybeApplied: wasSent}
	}
	return &Error{Reason: ReasonConnection, Message: message, MaybeApplied: wasSent, remedy: retry}
}

// failureOf converts the error of an attempt, like fromStatus. Some proxies respond with 404 while they have no backend.
// That is an outage if a member has served this client before, and otherwise more likely a wrong address.
func (c *Client) failureOf(err error, endpoint string, wasSent bool) *Error {
	e := fromStatus(err, endpoint, wasSent)
	if wasServed := c.revision.Load() > 0; e.mayBeProxy && wasServed {
		return &Error{Reason: ReasonConnection, Message: e.Message + " (a proxy may have no backend)", remedy: retry}
	}
	return e
}

// interrupted returns the error of a call whose context has ended. last is the failure that it was retrying, or nil.
func interrupted(ctx context.Context, last *Error) *Error {
	cause := context.Cause(ctx)
	e := &Error{Reason: ReasonCanceled, Message: text(cause), causes: []error{ctx.Err(), cause}}
	if ctx.Err() == context.DeadlineExceeded {
		e.Reason = ReasonDeadline
	}

	// The loss of a lock has its own explanation.
	if last != nil && !isLoss(cause) {
		e.Reason, e.RequestID = last.Reason, last.RequestID
		e.Message += ": " + last.Message
	}
	return e
}

// isLoss reports whether err is about the end of a lock or a lease.
func isLoss(err error) bool {
	return errors.Is(err, ErrLockLost) || errors.Is(err, ErrLeaseLost)
}

func errClosed() *Error {
	return &Error{Reason: ReasonCanceled, Message: text(ErrClosed), causes: []error{ErrClosed}}
}

func errInvalid(message string) *Error {
	return &Error{Reason: ReasonInvalid, Message: message}
}

// withOutcome returns a copy of err that says whether the caller's write may have been applied.
func withOutcome(err error, maybeApplied bool) error {
	e, ok := err.(*Error)
	if !ok {
		return err
	}

	changed := *e
	changed.MaybeApplied = maybeApplied
	return &changed
}

// failedWith reports whether the cluster has definitely rejected a call for this reason.
func failedWith(err error, reason Reason) bool {
	e, ok := err.(*Error)
	return ok && e.Reason == reason && !e.MaybeApplied && e.causes == nil
}

// text returns the message of err, for use inside another.
func text(err error) string {
	return strings.TrimPrefix(err.Error(), "quorate: ")
}
