package quorate

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// connectionsPerNameMax covers the voters of any cluster. Further addresses are tried when a connection fails.
	connectionsPerNameMax = 9

	// alternativeDelay limits a lookup or a connection attempt for which there is an alternative.
	alternativeDelay = time.Second
)

// A target is one address of an endpoint.
type target struct {
	host    string // what the certificate must name
	address string
	isIPv6  bool
}

// A dialer gives each address of an endpoint a connection of its own, so that one name for all members fails over as
// quickly as a list of them. It looks the name up again for each connection attempt.
type dialer struct {
	endpoint  endpoint
	lookUp    func(context.Context, endpoint) ([]target, error)
	addMember func()

	mutex    sync.Mutex
	members  int
	targets  []target // from the last lookup that succeeded
	inUse    map[*member]target
	dialedAt map[target]int64
}

func (d *dialer) dial(ctx context.Context, m *member) (*socket, error) {
	if err := d.refresh(ctx); err != nil {
		return nil, err
	}

	// A name can have addresses of both families although only one of them works.
	first, hasOtherFamily := d.claim(m, false)
	if !hasOtherFamily {
		return openSocket(ctx, first, 0)
	}
	if s, err := openSocket(ctx, first, alternativeDelay); err == nil {
		return s, nil
	}
	second, _ := d.claim(m, true)
	return openSocket(ctx, second, 0)
}

// refresh looks the endpoint up, and adds a member for each new address. While the name server is down, the known
// addresses stay in use.
func (d *dialer) refresh(ctx context.Context) error {
	d.mutex.Lock()
	isKnown := len(d.targets) > 0
	d.mutex.Unlock()

	if isKnown {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, alternativeDelay)
		defer cancel()
	}
	targets, err := d.lookUp(ctx, d.endpoint)
	if err != nil && isKnown {
		return nil
	}
	if err != nil {
		return err
	}

	d.mutex.Lock()
	defer d.mutex.Unlock()

	dialedAt := map[target]int64{}
	for _, t := range targets {
		dialedAt[t] = d.dialedAt[t]
	}
	d.targets, d.dialedAt = targets, dialedAt

	for ; d.members < min(len(d.family(false)), connectionsPerNameMax); d.members++ {
		d.addMember()
	}
	return nil
}

// claim chooses the next address of m: one that no other member uses, and among those the one that has rested longest.
func (d *dialer) claim(m *member, ofOtherFamily bool) (_ target, hasOtherFamily bool) {
	d.mutex.Lock()
	defer d.mutex.Unlock()

	delete(d.inUse, m)
	users := map[target]int{}
	for _, t := range d.inUse {
		users[t]++
	}

	others := d.family(true)
	candidates := d.family(ofOtherFamily && len(others) > 0)
	best := slices.MinFunc(candidates, func(a, b target) int {
		return cmp.Or(cmp.Compare(users[a], users[b]), cmp.Compare(d.dialedAt[a], d.dialedAt[b]))
	})

	d.inUse[m], d.dialedAt[best] = best, uptime()
	return best, len(others) > 0
}

// family returns the targets of the address family that the resolver has put first, or those of the other one.
func (d *dialer) family(isOther bool) []target {
	isIPv6 := d.targets[0].isIPv6 != isOther
	return slices.DeleteFunc(slices.Clone(d.targets), func(t target) bool { return t.isIPv6 != isIPv6 })
}

// lookUp returns at least one target, or an error.
func lookUp(ctx context.Context, e endpoint) (targets []target, err error) {
	if e.isSRV() {
		var records []*net.SRV
		_, records, err = net.DefaultResolver.LookupSRV(ctx, "", "", e.host)
		for _, record := range records {
			address := net.JoinHostPort(record.Target, strconv.Itoa(int(record.Port)))
			targets = append(targets, target{host: strings.TrimSuffix(record.Target, "."), address: address})
		}
	} else {
		var addresses []netip.Addr
		addresses, err = net.DefaultResolver.LookupNetIP(ctx, "ip", e.host)
		for _, ip := range addresses {
			targets = append(targets, target{e.host, net.JoinHostPort(ip.Unmap().String(), e.port), ip.Unmap().Is6()})
		}
	}

	if len(targets) == 0 {
		return nil, cmp.Or[error](err, &net.DNSError{Name: e.host, Err: "no records"})
	}
	return targets, nil
}
