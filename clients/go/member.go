package quorate

import (
	"context"
	"math"
	"math/rand/v2"
	"net"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	grpcbackoff "google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	health "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/peer"
)

const (
	// leaderAvoidance is how long calls prefer the other members after the leader has failed or was late.
	leaderAvoidance = time.Second

	// connectTimeMax limits the lookup and the handshakes of a connection.
	connectTimeMax = 5 * time.Second
)

var dialOptions = []grpc.DialOption{
	// By default, gRPC waits up to two minutes before it reconnects. The next member may fail sooner.
	grpc.WithConnectParams(grpc.ConnectParams{
		Backoff:           grpcbackoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 2, Jitter: 0.2, MaxDelay: time.Second},
		MinConnectTimeout: connectTimeMax,
	}),
	// Pings keep an idle connection open in firewalls, and notice if it has died.
	grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 10 * time.Second}),
	// With dynamic windows, gRPC follows most responses with a ping.
	grpc.WithStaticStreamWindowSize(2 << 20),
	// When this window is full, responses queue, and a renewal waits behind a part of every download. Each stream's own
	// window bounds its memory.
	grpc.WithStaticConnWindowSize(math.MaxInt32),
	// The members limit the size of a response.
	grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
}

// A member is the connection to one address, and what the client knows about it. Its times are uptimes.
type member struct {
	endpoint string
	dialer   *dialer
	security credentials.TransportCredentials
	options  []grpc.DialOption // the program's own
	conn     *grpc.ClientConn
	socket   atomic.Pointer[socket]

	backlogs    [laneCount]backlog
	streams     sync.Map    // the keys are the *streamWait of its open streams
	silenced    signal      // fires when the connection has not responded to a probe
	isUnwatched atomic.Bool // whether the monitor needs waking
	wakeMonitor chan struct{}

	leadsSince atomic.Int64
	answeredAt atomic.Int64 // the last success of a call that needs the leader
	failedAt   atomic.Int64 // the last failure since then
	failure    atomic.Pointer[Error]
	isForeign  atomic.Bool // whether the current socket leads to another cluster or program
	isCutOff   atomic.Bool // whether the last check found it without the leader that another member has

	id        atomic.Uint64 // the member that the current socket leads to, or 0 until it has responded
	roundTrip atomic.Int64  // in nanoseconds, or 0 if the last survey got no response
	lot       int64         // a random number, which spreads the follower reads of different clients

	pipelineMutex sync.Mutex
	pipelines     [pipelineKindCount]*pipeline
}

func newMember(d *dialer, security credentials.TransportCredentials, options []grpc.DialOption) (_ *member, err error) {
	m := &member{endpoint: d.endpoint.String(), dialer: d, security: security, options: options}
	m.wakeMonitor, m.lot = make(chan struct{}, 1), rand.Int64()
	for lane := range laneCount {
		m.backlogs[lane].hedges = make(chan struct{})
	}

	m.conn, err = m.newConn(func(s *socket) {
		m.socket.Store(s)
		m.isForeign.Store(false)
		m.id.Store(0)
	})
	return m, err
}

// newConn returns a channel to the member's address. It calls opened with each of its sockets.
func (m *member) newConn(opened func(*socket)) (*grpc.ClientConn, error) {
	dial := func(ctx context.Context, _ string) (net.Conn, error) {
		s, err := m.dialer.dial(ctx, m)
		if err != nil {
			return nil, err
		}
		opened(s)
		return s, nil
	}

	// The last option wins, and the monitor depends on the client's own.
	transport := []grpc.DialOption{grpc.WithTransportCredentials(m.security), grpc.WithContextDialer(dial)}
	options := slices.Concat(m.options, transport, dialOptions)

	// With passthrough, gRPC leaves the name to the dialer, and only sends it as the authority.
	authority := m.endpoint
	if e := m.dialer.endpoint; e.isSRV() {
		authority = e.host
	}
	return grpc.NewClient("passthrough:///"+url.PathEscape(authority), options...)
}

// Invoke implements [grpc.ClientConnInterface]. Its errors say whether the request was sent.
func (m *member) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	// gRPC reports the peer only for a request that it has handed to a connection.
	var receiver peer.Peer
	if err := m.conn.Invoke(ctx, method, request, response, append(options, grpc.Peer(&receiver))...); err != nil {
		return fromStatus(err, m.endpoint, receiver.Addr != nil)
	}
	return nil
}

// NewStream implements [grpc.ClientConnInterface].
func (m *member) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	return m.conn.NewStream(ctx, desc, method, options...)
}

// followRole tracks whether the member leads, until the client is closed. That only saves a hop: any member accepts any call.
func (c *Client) followRole(m *member) {
	ctx := c.closed
	request := &health.HealthCheckRequest{Service: "leader"}
	for {
		updates, err := health.NewHealthClient(m.conn).Watch(ctx, request, grpc.WaitForReady(true))
		for err == nil {
			var update *health.HealthCheckResponse
			update, err = updates.Recv()

			if update.GetStatus() == health.HealthCheckResponse_SERVING {
				m.leadsSince.Store(uptime())
			} else {
				m.leadsSince.Store(0)
			}
		}

		if !sleep(ctx, time.Second) {
			return
		}
	}
}

// rank orders the members for an attempt, lowest first: the newest leader, and then those that failed longest ago.
func (m *member) rank(prefersLeader bool) int64 {
	leadsSince := m.leadsSince.Load()
	failedAt := m.failedAt.Load()

	// The leader of another cluster claims to lead too.
	if m.isForeign.Load() {
		return math.MaxInt64
	}
	if prefersLeader && leadsSince != 0 && !isRecent(failedAt, leaderAvoidance) {
		return -leadsSince
	}
	return failedAt
}

// beginAttempt returns the backlog in which the caller must end its attempt.
func (m *member) beginAttempt(lane lane) *backlog {
	m.backlogs[lane].begin()
	if m.isUnwatched.Load() {
		notify(m.wakeMonitor)
	}
	return &m.backlogs[lane]
}

func (m *member) noteAnswer() {
	m.answeredAt.Store(uptime())
	m.failedAt.Store(0)
	m.isForeign.Store(false)
}

func (m *member) noteFailure(failure *Error) {
	// Other calls report this failure as the reason for their wait, and their own outcome may be certain.
	if failure.Reason == ReasonUnknownOutcome {
		failure = &Error{Reason: ReasonConnection, Message: m.endpoint + " has failed to complete an earlier write"}
	}

	if failure.remedy == skipMember {
		m.isForeign.Store(true)
	}
	m.failure.Store(failure)
	m.failedAt.Store(uptime())
}

func (m *member) errSilent() *Error {
	return &Error{Reason: ReasonConnection, Message: m.endpoint + " does not respond", remedy: retry}
}
