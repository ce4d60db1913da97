"""The test hosts, with the names and faults that only the libraries' rows need."""

import ipaddress
import struct

from network import SWITCH
from network import Network as Hosts

from .library import HOSTS

ADDRESS_RECORD, SRV_RECORD = 1, 33
# This is 10 Mbit/s.
THROTTLED_BYTES_PER_SECOND = 1_250_000


class Network(Hosts):
    def __init__(self, folder):
        # The hosts behind the first label of a name. The order of the records never changes.
        self.groups = {}
        # For the hosts that get false answers, by their address: the host to which every member's name leads.
        self.misled = {}
        super().__init__(folder, ipv6=False)

    def hide_members(self):
        """Drops all packets between the libraries and the members. The runner still reaches both."""
        self.sever(HOSTS.values(), self.names.values())

    def throttle(self, host, direction):
        """Limits a host's `upload` or `download` to a slow link."""
        place, device = (host, "eth0") if direction == "upload" else (SWITCH, f"port{host}")
        rate = f"{8 * THROTTLED_BYTES_PER_SECOND}bit"
        self.shell(place, f"tc qdisc add dev {device} root tbf rate {rate} burst 32k latency 50ms")

    def lose_responses(self, host, ports):
        """Drops all packets to these local ports of a host. New connections work."""
        self.drop(f"oifname port{host} tcp dport {{{','.join(map(str, ports))}}}")

    def answer_lookup(self, request, client, server):
        query, connection = request
        question = query[12 : query.index(0, 12) + 5]
        label, kind = question[1 : 1 + question[0]].decode(), question[-3]
        is_misled = client[0] in self.misled and label in self.names
        hosts = [self.misled[client[0]]] if is_misled else self.groups.get(label)
        if not hosts:
            return super().answer_lookup(request, client, server)

        records = [self.record(kind, host) for host in hosts if kind in (ADDRESS_RECORD, SRV_RECORD)]
        head = struct.pack(">5H", 0x8580, 1, len(records), 0, 0)
        connection.sendto(query[:2] + head + question + b"".join(records), client)

    def record(self, kind, host):
        data = ipaddress.ip_address(self.address(host)).packed
        if kind == SRV_RECORD:
            labels = (f"db{host}", "example", "com", "")
            data = struct.pack(">3H", 0, 0, 7401) + b"".join(bytes([len(label)]) + label.encode() for label in labels)
        return struct.pack(">HHHIH", 0xC00C, kind, 1, 1, len(data)) + data
