"""The cases. When one begins, member 1 leads. When it returns, what is left of its fault is healed."""

import json
import os
import socketserver
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import proxies
import rollout
from network import BALANCER, CLIENTS, background
from rig import within


@dataclass
class Case:
    run: Callable
    # The tiers have the kinds of fault that no other test has. A case without a tier runs only in `make hosts`.
    tier: Literal["ci", "long"] | None = None
    size: int = 3
    # Whether the job must keep its lock.
    keeps_lock: bool = True
    # Whether clients reach a quorum throughout, so that the watch must be current before the fault is healed.
    stays_up: bool = True
    # The member that a balancer prefers, or 0 for round robin. Clients then reach only the balancer.
    balancer: int | None = None
    # The only member that clients are given.
    endpoint: int | None = None
    ipv6: bool = False
    tls: bool = False
    suits_etcd: bool = True


def lasting(seconds, fault, **settings):
    def run(cluster):
        fault(cluster.network)
        time.sleep(seconds)

    return Case(run, **settings)


def loss(percent):
    return f"numgen random mod 100 < {percent}"


def mtu_hole(hosts):
    """Drops large packets between the leader and these hosts, and makes it send some."""

    def run(cluster):
        cluster.network.sever([1], hosts, "meta length > 1000")
        cluster.call(1, "kv/put", {"key": "aw==", "value": "eHh4" * 1000})
        time.sleep(12)

    return run


def power_cut(*members, seconds=8):
    def run(cluster):
        cluster.power_off(*members)
        time.sleep(seconds)
        for member in members:
            cluster.power_on(member)

    return run


def move(addresses):
    """Restarts members with other addresses, while the name server lags."""

    def run(cluster):
        cluster.power_off(*addresses)
        for member, address in addresses.items():
            cluster.power_on(member, address)
        time.sleep(6)
        cluster.network.names |= {f"db{member}": address for member, address in addresses.items()}

    return run


def reconfigure_all(cluster):
    cluster.power_off(*cluster.ids)
    for member in cluster.ids:
        cluster.power_on(member, peer_port=7502)
    assert within(30, cluster.all_serve), "the members do not find each other"
    assert within(30, lambda: cluster.run(*cluster.client("members")).count(":7502") == 3), "old addresses are listed"


def lose_region(cluster):
    for member in cluster.ids:
        cluster.network.delay(member, 37)
    time.sleep(5)
    cluster.network.isolate(1)
    time.sleep(12)


def slow_names(cluster):
    cluster.network.lookup_seconds = 1.5
    words = ["endpoint", "status", "--dial-timeout=20s", "--command-timeout=20s"] if cluster.is_etcd else ["status"]
    cluster.run(*cluster.client(*words))


def no_names(cluster):
    cluster.network.lookup_seconds = 3600
    cluster.network.isolate(3)
    time.sleep(6)
    cluster.network.heal()
    is_back = within(15, cluster.all_serve)
    cluster.network.lookup_seconds = 0
    assert is_back, "the members do not reconnect without a name server"


def put_through_balancer(cluster):
    def median_ms(host, endpoint):
        load = ["--clients=4", "--connections=1", "--rate=50", "--warmup=1s", "--duration=3s", "--endpoints", endpoint]
        result = json.loads(cluster.run(cluster.quorate, "-o", "json", "bench", "put", *load, host=host))
        assert not result["errors"], result
        return result["p50_ms"]

    through, direct = median_ms(CLIENTS, cluster.endpoints[0]), median_ms(BALANCER, cluster.endpoint(1))
    assert through < direct + 500, "puts wait for an address that does not work"
    return f"median put {through:.1f} ms, and {direct:.1f} ms directly"


def warns(hosts_line, flags, warning):
    """Starts a further member, which others could not reach."""

    def run(cluster):
        Path("own-hosts").write_text(hosts_line)
        with_hosts = ["unshare", "--mount", "sh", "-c", 'mount --bind own-hosts /etc/hosts && exec "$@"', "sh"]
        serve = ["serve", "--id=1", "--member=1=db9:7501,db9:7401", "--data-dir=data9", *flags]
        cluster.spawn(CLIENTS, "further", *with_hosts, cluster.quorate, *serve)
        assert within(20, lambda: warning in Path("further.log").read_text()), "no warning names the cause"

    return run


def torture(cluster):
    """Runs `quorate torture`, whose fault commands call back into this process."""
    network, names = cluster.network, cluster.network.names

    def act(connection, _client, _server):
        step, leader = connection.recv(4096).split()[1].decode().strip("/").split("/")
        pair = (int(leader) or 1, (int(leader) or 1) % len(cluster.ids) + 1)
        swapped = {one: names[f"db{other}"] for one, other in (pair, pair[::-1])}
        if step == "split":
            network.sever(pair, set(cluster.ids) - set(pair))
        elif step == "heal":
            network.heal()
        elif step == "publish":
            names.update({f"db{member}": address for member, address in swapped.items()})
        if step in ("off", "swap"):
            cluster.power_off(*pair)
        if step in ("on", "swap"):
            for member in pair:
                cluster.power_on(member, swapped[member] if step == "swap" else names[f"db{member}"])
        connection.sendall(b"HTTP/1.0 204 Done\r\n\r\n")

    background(socketserver.TCPServer(("127.0.0.1", 80), act).serve_forever)
    words = ["torture", "--out=torture", "--rate=200", "--clean-up", f"--duration={os.environ.get('MINUTES') or 1}m"]
    for kind, *steps in ("partition", "split", "heal"), ("kill", "off", "on"), ("restart", "swap", "publish"):
        words += ["--fault", kind, *(f"curl -sf http://127.0.0.1/{step}/$TORTURE_LEADER" for step in steps)]
    summary = json.loads(cluster.run(*cluster.client("-o", "json", *words)))
    # Torture cannot compare the members through a balancer.
    members = ",".join(map(cluster.endpoint, cluster.ids))
    assert within(30, cluster.all_serve), "a member has not rejoined"
    cluster.run(cluster.quorate, "hash", "--tls-ca=certs/ca.pem", "--endpoints", members, host=BALANCER)
    return f"{summary['operations']} operations, {summary['faults_landed']} faults, no violation"


OUTAGE = {"keeps_lock": False, "stays_up": False}

CASES = {
    "torture": Case(torture, size=5, balancer=0, tls=True, suits_etcd=False, keeps_lock=False),
    "leader-dropped-65s": lasting(65, lambda net: net.isolate(1)),
    "all-dropped-65s": lasting(65, lambda net: net.drop(""), **OUTAGE),
    "clients-dropped-65s": lasting(65, lambda net: net.isolate(CLIENTS), **OUTAGE),
    "clients-dropped-16s": lasting(16, lambda net: net.isolate(CLIENTS), tier="long", **OUTAGE),
    "leader-dropped-5s": lasting(5, lambda net: net.isolate(1)),
    "all-dropped-5s": lasting(5, lambda net: net.drop(""), stays_up=False),
    "clients-dropped-5s": lasting(5, lambda net: net.isolate(CLIENTS), stays_up=False, tier="ci"),
    "leader-loses-power": Case(power_cut(1)),
    "two-of-five-lose-power": Case(power_cut(1, 2), size=5),
    "five-split": lasting(12, lambda net: net.sever([1, 2], [3, 4, 5]), size=5),
    "new-address": Case(move({1: 11})),
    "swapped-addresses": Case(move({2: 3, 3: 2}), tier="ci", **OUTAGE),
    "two-new-addresses": Case(move({2: 12, 3: 13}), **OUTAGE),
    "two-new-addresses-with-tls": Case(move({1: 11, 2: 12}), tls=True, suits_etcd=False, tier="ci", **OUTAGE),
    "all-addresses-changed": Case(reconfigure_all, suits_etcd=False, tier="long", **OUTAGE),
    "dns-down": Case(no_names),
    "dns-slow": Case(slow_names, tier="ci"),
    "leader-loses-5%": lasting(12, lambda net: net.isolate(1, loss(5))),
    "leader-loses-20%": lasting(20, lambda net: net.isolate(1, loss(20)), **OUTAGE),
    "follower-loses-20%": lasting(20, lambda net: net.isolate(3, loss(20)), stays_up=False),
    "mtu-hole-on-one-link": Case(mtu_hole([3])),
    "mtu-hole-at-leader": Case(mtu_hole([2, 3, CLIENTS])),
    "only-endpoint-loses-leader": lasting(12, lambda net: net.sever([1], [3]), endpoint=3, tier="long"),
    "leader-120ms-away": lasting(12, lambda net: net.delay(1, 60)),
    "leader-300ms-away": lasting(12, lambda net: net.delay(1, 150)),
    "region-lost": Case(lose_region),
    "balancer": Case(put_through_balancer, balancer=3, suits_etcd=False, tier="long"),
    "balancer-member-cut-off": lasting(12, lambda net: net.sever([3], [1, 2]), balancer=3, tier="ci"),
    "balancer-member-loses-power": Case(power_cut(3, seconds=12), balancer=3),
    "balancer-member-hangs": Case(proxies.hang(3), balancer=3),
    "balancer-without-dns": Case(proxies.balancer_without_names, balancer=0, tier="long"),
    "nginx-member-hangs": Case(proxies.behind_nginx(proxies.hanging, 3), suits_etcd=False, tier="ci"),
    "nginx-leader-cut-off": Case(proxies.behind_nginx(proxies.cut_off, 1), suits_etcd=False, tier="long"),
    "nginx-member-killed": Case(proxies.behind_nginx(proxies.killed, 3), suits_etcd=False),
    "nginx-without-quorum": Case(proxies.nginx_without_quorum, suits_etcd=False, **OUTAGE),
    "rollout-corrected-image": Case(rollout.corrected_image, suits_etcd=False, tier="ci"),
    "rollout-faulty-image": Case(rollout.faulty_image, suits_etcd=False, tier="long", **OUTAGE),
    "rollout-without-quorum": Case(rollout.no_quorum, suits_etcd=False, **OUTAGE),
    "ipv6-only": Case(power_cut(1, seconds=1), ipv6=True, tier="ci"),
    "own-name-is-loopback": Case(warns("127.0.1.1 db9\n", [], "set listen_peer"), suits_etcd=False, tier="ci"),
    "listens-only-on-ipv4": Case(
        warns("::1 db9\n", ["--listen-peer=0.0.0.0:7501"], "only IPv6"), suits_etcd=False, tier="long"
    ),
}
