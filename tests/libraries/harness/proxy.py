"""Proxies that speak HTTP/2, with the defaults that cause trouble for clients."""

import contextlib
import socket
import struct
import threading
from pathlib import Path

from network import BALANCER, CLIENTS, background

from . import grpc
from .waiting import eventually

PREFACE_BYTES, FRAME_HEAD_BYTES = 24, 9
HEADERS, RST_STREAM = 1, 3
END_STREAM, CANCEL = 1, 8

INGRESS = """
defaults
    mode http
    timeout connect 1s
    timeout client 10m
    timeout server 10m

frontend clients
    bind :7401 proto h2
    log stdout format raw daemon
    log-format "%ci %ST"
    http-request return status 404 {body} if {{ nbsrv(members) eq 0 }}
    default_backend members

backend members
    option httpchk GET /readyz
    timeout check 10s
    server db1 {address}:7401 proto h2 check port 7601 check-proto h1 inter 100ms fall 1 rise 1
"""
BODIES = {"empty": "", "text": 'content-type text/plain string "404 page not found"'}


class Ingress:
    """Leads to member 1, and responds with 404 while that is down, as Traefik does by default."""

    def __init__(self, cluster, body):
        self.network, self.endpoint = cluster.network, f"{cluster.network.address(BALANCER)}:7401"
        Path("ingress.cfg").write_text(INGRESS.format(body=BODIES[body], address=self.network.address(1)))
        self.network.boot(BALANCER)
        self.network.hide_members()
        cluster.spawn(BALANCER, "ingress", "haproxy", "-db", "-n", 500, "-f", "ingress.cfg")
        self.wait_for_status(404 if cluster.faulty else 200)

    def wait_for_status(self, status):
        eventually(lambda: grpc.call(self.endpoint, "Kv/Range", {}).http == status, f"the proxy sends {status}")

    def has_refused(self, library):
        return f"{self.network.address(library.host)} 404" in Path("ingress.out").read_text()


class StreamEndingProxy:
    """Ends every stream after a fixed time, as Envoy does by default. HAProxy ends only idle ones."""

    def __init__(self, network, member, seconds):
        self.target, self.seconds = (network.address(member), 7401), seconds
        self.listener = socket.create_server((network.address(CLIENTS), 0))
        self.endpoint = "{}:{}".format(*self.listener.getsockname())
        # The address of the client, for each stream that the proxy has ended.
        self.ended = []
        background(self.accept)

    def accept(self):
        while True:
            client, (address, _) = self.listener.accept()
            connection = Connection(self, client, address)
            background(connection.forward, connection.client, connection.member)
            background(connection.forward, connection.member, connection.client)


class Connection:
    def __init__(self, proxy, client, address):
        self.proxy, self.address = proxy, address
        self.client, self.member = client, socket.create_connection(proxy.target)
        for end in self.client, self.member:
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # The timer of each open stream. The lock keeps frames whole.
        self.timers, self.sending = {}, threading.Lock()

    def forward(self, source, target):
        with contextlib.suppress(OSError), source.makefile("rb") as frames:
            if source is self.client:
                target.sendall(frames.read(PREFACE_BYTES))
            while len(head := frames.read(FRAME_HEAD_BYTES)) == FRAME_HEAD_BYTES:
                payload = frames.read(int.from_bytes(head[:3]))
                with self.sending:
                    self.track(source, *struct.unpack(">BBI", head[3:]))
                    target.sendall(head + payload)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def track(self, source, kind, flags, stream):
        if kind == HEADERS and source is self.client:
            self.timers[stream] = threading.Timer(self.proxy.seconds, self.end, [stream])
            self.timers[stream].start()
        elif (kind == RST_STREAM or (kind == HEADERS and flags & END_STREAM)) and stream in self.timers:
            self.timers.pop(stream).cancel()

    def end(self, stream):
        reset = (4).to_bytes(3) + struct.pack(">BBII", RST_STREAM, 0, stream, CANCEL)
        with self.sending, contextlib.suppress(OSError):
            if self.timers.pop(stream, None):
                self.member.sendall(reset)
                self.client.sendall(reset)
                self.proxy.ended.append(self.address)
