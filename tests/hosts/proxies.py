"""Cases for the files in deploy/haproxy and deploy/nginx."""

import contextlib
import http.client
import json
import re
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import DEPLOY
from network import BALANCER
from rig import within

# Longer than the timeout of reads in nginx's file.
LONG_WAIT_MS = 8000


def balancer_without_names(cluster):
    """The name server is silent, refuses, fails and forgets the members. Then it reports that one has moved."""
    network = cluster.network
    for failure in ("silent", "refused", "failed", "unknown"):
        network.lookup_failure = failure
        time.sleep(5)
        assert "maintenance" not in Path("balancer.log").read_text(), f"the name server is {failure}: a member is out"
        assert cluster.post(cluster.endpoints[0], "kv/range", {"key": "aw=="}), f"the name server is {failure}"
    network.lookup_failure = None
    cluster.power_off(3)
    cluster.power_on(3, 13)
    network.names["db3"] = 13
    assert within(20, lambda: f"to {network.address(13)}" in Path("balancer.log").read_text()), "the move is not seen"


def hang(member, seconds=12):
    def run(cluster):
        with hanging(cluster, member):
            time.sleep(seconds)

    return run


@contextlib.contextmanager
def hanging(cluster, member):
    cluster.members[member].send_signal(signal.SIGSTOP)
    yield
    cluster.members[member].send_signal(signal.SIGCONT)


@contextlib.contextmanager
def cut_off(cluster, member):
    cluster.network.sever([member], set(cluster.ids) - {member})
    assert within(20, lambda: not cluster.serves(member)), "the member is not cut off"
    yield


@contextlib.contextmanager
def killed(cluster, member):
    cluster.kill(member)
    yield
    cluster.start(member)


class Nginx:
    def __init__(self, cluster):
        address = cluster.network.address
        site = (DEPLOY / "nginx/members.conf").read_text().replace("127.0.0.1:8080", "8080")
        site = re.sub(r"127\.0\.0\.1:740(\d)", lambda port: f"{address(port[1])}:7401", site)
        paths = " ".join(f"{kind}_temp_path tmp;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        config = f"daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {paths}\n{site} }}"
        Path("nginx.conf").write_text(config)
        cluster.network.boot(BALANCER)
        cluster.spawn(BALANCER, "nginx", "nginx", "-e", "stderr", "-p", Path.cwd(), "-c", "nginx.conf")
        self.host = address(BALANCER)
        assert within(30, lambda: self.call("PUT", "kv/key", {"value": ""})[0] == 200), "nginx does not serve"

    def call(self, method, route, body=None):
        """Returns the status and the text of the response. The status is 0 if there is none."""
        with contextlib.closing(http.client.HTTPConnection(self.host, 8080, timeout=20)) as connection:
            try:
                connection.request(method, f"/store/v1/{route}", body and json.dumps(body))
                response = connection.getresponse()
                return response.status, response.read().decode()
            except OSError as error:
                return 0, str(error)


def behind_nginx(fault, member):
    """Each kind of request goes to each member in turn, and must succeed. Each write is applied once."""

    def run(cluster):
        nginx = Nginx(cluster)
        revision = json.loads(nginx.call("GET", "kv/key")[1])["header"]["revision"]
        kinds = [
            lambda _: ("GET", "kv/key"),
            lambda n: ("PUT", f"kv/written/{n}", {"value": ""}),
            lambda n: ("POST", f"locks/{n}", {"wait_ms": LONG_WAIT_MS}),
            lambda _: ("GET", f"watch/quiet?after_revision={revision}&wait_ms={LONG_WAIT_MS}"),
        ]
        with fault(cluster, member), ThreadPoolExecutor(12) as pool:
            assert within(20, lambda: cluster.serves(2)), "the others have no leader"
            requests = [kind(number) for kind in kinds for number in range(3)]
            answers = pool.map(lambda request: nginx.call(*request), requests)
            failed = [(request, answer) for request, answer in zip(requests, answers) if answer[0] != 200]
            assert not failed, failed
            written = json.loads(nginx.call("GET", "list/written/")[1])["kvs"]
            assert [pair["version"] for pair in written] == [1, 1, 1], written

    return run


def nginx_without_quorum(cluster):
    nginx = Nginx(cluster)
    with killed(cluster, 1), killed(cluster, 2):
        status, text = nginx.call("PUT", "kv/key", {"value": "lost"})
        assert status == 503 and not json.loads(text)["error"]["maybe_committed"], (status, text)
        assert nginx.call("GET", "list/?consistency=eventual")[0] == 200, "nginx has given up on the survivor"
    assert within(30, cluster.all_serve), "the quorum does not return"
    assert nginx.call("PUT", "kv/key", {"value": ""})[0] == 200, "nginx is down for longer than the cluster"
