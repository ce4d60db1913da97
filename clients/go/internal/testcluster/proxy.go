package testcluster

import (
	"math"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A Proxy forwards connections to one member, and can hold their data back without closing them.
type Proxy struct {
	Endpoint  string
	Forwarded atomic.Int64 // bytes, in both directions

	listener              net.Listener
	accepting, forwarding sync.WaitGroup

	mutex               sync.Mutex
	changed             *sync.Cond
	requests, responses int // how many more bytes may pass in each direction
	connections         []net.Conn
	member              string
	rate                int // bytes per second and connection, in each direction; 0 for no limit
	forgotten           int // this many connections, from the first, carry no more data
}

// NewProxy starts a proxy on a free port.
func NewProxy(member string) (*Proxy, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}

	p := &Proxy{Endpoint: listener.Addr().String(), listener: listener, member: member}
	p.changed = sync.NewCond(&p.mutex)
	p.Heal()
	p.accepting.Go(p.accept)
	return p, nil
}

// Silence holds back all data, as if the member were paused.
func (p *Proxy) Silence() { p.allow(0, 0) }

// HoldResponsesAfter lets requests through, but only about this many more bytes of responses.
func (p *Proxy) HoldResponsesAfter(bytes int) { p.allow(math.MaxInt, bytes) }

// Heal delivers what was held back, and all later data.
func (p *Proxy) Heal() { p.allow(math.MaxInt, math.MaxInt) }

func (p *Proxy) allow(requests, responses int) {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	p.requests, p.responses = requests, responses
	p.changed.Broadcast()
}

// Throttle limits each connection to this many bytes per second in each direction.
func (p *Proxy) Throttle(rate int) {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	p.rate = rate
}

// Redirect sends new connections to another member, as a load balancer does.
func (p *Proxy) Redirect(member string) {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	p.member = member
}

// Forget drops all data of the current connections without closing them, as a firewall may. New connections work.
func (p *Proxy) Forget() {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	p.forgotten = len(p.connections)
}

// Disconnect breaks all connections, and heals the proxy for new ones.
func (p *Proxy) Disconnect() {
	p.mutex.Lock()
	for _, connection := range p.connections {
		connection.Close()
	}
	p.mutex.Unlock()

	p.Heal()
}

// Close breaks all connections, and refuses new ones.
func (p *Proxy) Close() {
	p.listener.Close()
	p.accepting.Wait()

	p.Disconnect()
	p.forwarding.Wait()
}

func (p *Proxy) accept() {
	for {
		client, err := p.listener.Accept()
		if err != nil {
			return
		}
		p.mutex.Lock()
		member := p.member
		p.mutex.Unlock()

		server, err := net.Dial("tcp", member)
		if err != nil {
			client.Close()
			continue
		}

		p.mutex.Lock()
		p.connections = append(p.connections, client, server)
		p.mutex.Unlock()

		p.forwarding.Go(func() { p.forward(client, server, &p.requests) })
		p.forwarding.Go(func() { p.forward(server, client, &p.responses) })
	}
}

func (p *Proxy) forward(from, to net.Conn, allowance *int) {
	defer to.Close()

	buffer := make([]byte, 32<<10)
	for {
		count, err := from.Read(buffer)

		p.mutex.Lock()
		for *allowance <= 0 {
			p.changed.Wait()
		}
		*allowance -= count
		if slices.Contains(p.connections[:p.forgotten], from) {
			count = 0
		}
		rate := p.rate
		p.mutex.Unlock()

		p.Forwarded.Add(int64(count))
		if rate > 0 {
			time.Sleep(time.Second * time.Duration(count) / time.Duration(rate))
		}

		if err != nil {
			return
		}
		if _, err := to.Write(buffer[:count]); err != nil {
			return
		}
	}
}
