"""Separate hosts on one switch, as network namespaces. This process is the clients' host.

It must run in network, mount and process namespaces of its own. Nothing then reaches the outside or outlives it.
"""

import contextlib
import fcntl
import heapq
import ipaddress
import os
import select
import socket
import socketserver
import struct
import subprocess
import threading
import time

BALANCER, CLIENTS, SWITCH = 7, 9, "switch"
# The response codes of DNS for the ways in which a name server can fail.
LOOKUP_FAILURES = {"failed": 2, "unknown": 3, "refused": 5}


def background(target, *args):
    threading.Thread(target=target, args=args, daemon=True).start()


class Network:
    def __init__(self, folder, ipv6):
        assert os.getpid() == 1, "start the cases with run.py"
        self.folder, self.ipv6 = folder, ipv6
        self.names, self.lookup_seconds, self.delays = {}, 0, {}
        # For each tap that packets enter: their host, their direction, and the tap by which they leave.
        self.taps = {}
        # "silent", or a key of LOOKUP_FAILURES.
        self.lookup_failure = None
        self.shell(CLIENTS, f"touch net-{SWITCH} && unshare --net=net-{SWITCH} true")
        self.shell(SWITCH, "ip link add lan up type bridge mcast_snooping 0")
        self.nft("add table bridge faults; add chain bridge faults wire { type filter hook forward priority 0; }")
        self.boot(CLIENTS)
        for name, text in ("resolv.conf", f"nameserver {self.address(CLIENTS)}"), ("hosts", "127.0.0.1 localhost"):
            self.shell(CLIENTS, f"echo {text} >{name} && mount --bind {name} /etc/{name}")
        socketserver.ThreadingMixIn.daemon_threads = True
        socketserver.UDPServer.address_family = socket.AF_INET6 if ipv6 else socket.AF_INET
        background(socketserver.ThreadingUDPServer((self.address(CLIENTS), 53), self.answer_lookup).serve_forever)

    def address(self, number):
        return f"fd00:213::{number}" if self.ipv6 else f"10.213.0.{number}"

    def on(self, host, *words):
        """Returns the command that runs `words` on a host."""
        return [*([] if host == CLIENTS else ["nsenter", f"--net={self.folder}/net-{host}"]), *map(str, words)]

    def shell(self, host, script):
        subprocess.run(self.on(host, "sh", "-ec", script), cwd=self.folder, check=True)

    def boot(self, host, number=None):
        """Plugs in a host with the address `number`. It sends single segments, so that rules see real packets."""
        number = number or host
        if host != CLIENTS:
            self.shell(CLIENTS, f"touch net-{host} && unshare --net=net-{host} true")
        card = f"eth0 address 02:00:00:00:00:{number:02x} gso_max_segs 1"
        self.shell(host, f"ip link add {card} type veth peer port{host} netns {self.folder}/net-{SWITCH}")
        prefix = "/64 nodad" if self.ipv6 else "/24"
        self.shell(host, f"ip addr add {self.address(number)}{prefix} dev eth0; ip link set eth0 up; ip link set lo up")
        self.shell(SWITCH, f"ip link set port{host} master lan up")

    def unplug(self, host):
        """Removes a host, without closing its connections."""
        self.shell(SWITCH, f"ip link del port{host}")
        self.shell(CLIENTS, f"umount --lazy net-{host}")

    def nft(self, rules):
        subprocess.run(self.on(SWITCH, "nft", rules), check=True)

    def drop(self, match):
        self.nft(f"add rule bridge faults wire ether type != arp {match} drop")

    def sever(self, ones, others, match=""):
        ones, others = ("{" + ",".join(f"port{host}" for host in hosts) + "}" for hosts in (ones, others))
        self.drop(f"iifname {ones} oifname {others} {match}")
        self.drop(f"iifname {others} oifname {ones} {match}")

    def isolate(self, host, match=""):
        self.drop(f"iifname port{host} {match}")
        self.drop(f"oifname port{host} {match}")

    def heal(self):
        self.nft("flush chain bridge faults wire")

    def hide_members(self):
        """Lets clients connect only to the balancer, for good."""
        chain = "add table ip nat; add chain ip nat out { type filter hook postrouting priority 0; }"
        rule = f"add rule ip nat out oifname eth0 ip protocol tcp ip daddr != {self.address(BALANCER)} drop"
        subprocess.run(["nft", f"{chain}; {rule}"], check=True)

    def delay(self, host: int, milliseconds: float, inbound: bool = True) -> None:
        """Delays the packets from a host, and by default those to it.

        They pass through this process, because kernels may lack netem.
        """
        seconds = milliseconds / 1000
        is_new, self.delays[host] = host not in self.delays, {"out": seconds, "in": seconds if inbound else 0}
        if is_new:
            near, far = self.tap(f"near{host}"), self.tap(f"far{host}")
            self.taps |= {near: (host, "out", far), far: (host, "in", near)}
            if len(self.delays) == 1:
                background(self.carry)
            self.shell(SWITCH, f"ip link add region{host} up type bridge; ip link set far{host} master lan up")
            self.shell(SWITCH, f"for end in near port; do ip link set ${{end}}{host} master region{host} up; done")

    def tap(self, name):
        device, set_interface, plain_tap = os.open("/dev/net/tun", os.O_RDWR), 0x400454CA, 0x1002
        fcntl.ioctl(device, set_interface, struct.pack("16sH22x", name.encode(), plain_tap))
        self.shell(CLIENTS, f"ip link set {name} netns {self.folder}/net-{SWITCH} up")
        return device

    def carry(self) -> None:
        """Moves the packets of all delayed hosts. One thread does this, because wake-ups are most of the cost."""
        packets: list[tuple[float, int, bytes]] = []
        while True:
            # An idle thread also wakes up, to notice new taps.
            timeout = max(0, packets[0][0] - time.monotonic()) if packets else 0.05
            for source in select.select(list(self.taps), [], [], timeout)[0]:
                host, direction, target = self.taps[source]
                due = time.monotonic() + self.delays[host][direction]
                heapq.heappush(packets, (due, target, os.read(source, 1 << 16)))
            while packets and packets[0][0] <= time.monotonic():
                _, target, packet = heapq.heappop(packets)
                # A tap refuses packets until it is up.
                with contextlib.suppress(OSError):
                    os.write(target, packet)

    def answer_lookup(self, request, client, _server):
        """Answers a DNS query by the first label of its name."""
        query, connection = request
        question = query[12 : query.index(0, 12) + 5]
        number, kind = self.names.get(question[1 : 1 + question[0]].decode()), question[-3]
        if self.lookup_failure == "silent":
            return
        record, code = b"", LOOKUP_FAILURES.get(self.lookup_failure if number else "unknown", 0)
        if not code and kind == (28 if self.ipv6 else 1):
            packed = ipaddress.ip_address(self.address(number)).packed
            record = struct.pack(">HHHIH", 0xC00C, kind, 1, 1, len(packed)) + packed
        time.sleep(self.lookup_seconds)
        head = struct.pack(">5H", 0x8580 + code, 1, bool(record), 0, 0)
        connection.sendto(query[:2] + head + question + record, client)
