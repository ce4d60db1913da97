"""How a client finds and trusts its cluster, and proves who it is."""

import json
import ssl
import time
from pathlib import Path

from harness.cluster import STRANGER, range_of
from harness.library import Failure
from harness.table import row
from harness.waiting import PATIENCE

MEMBER, DEAD = "db1.example.com:7401", "db1.example.com:1"


def variables_of(cluster, form):
    """Returns the variables of a form, which names them without QUORATE_. None removes a variable."""
    variables = {"QUORATE_ENDPOINTS": MEMBER, **cluster.settings} | {
        f"QUORATE_{name}": text for name, text in form.items()
    }
    return {name: text for name, text in variables.items() if text is not None}


def seconds_for(should_work):
    """A form that must not work may be retried until the timeout, so it gets a short one."""
    return PATIENCE if should_work else 1


def check_commands(cluster, forms):
    for form, should_work in forms:
        done = cluster.try_command(
            "get", "key", f"--timeout={seconds_for(should_work)}s", variables=variables_of(cluster, form)
        )
        assert (done.returncode == 0) == should_work, f"the commands differ from the row for {form}: {done.stderr}"


def compare_with_commands(cluster, library, working, failing):
    forms = [(form, True) for form in working] + [(form, False) for form in failing]
    yield lambda: check_commands(cluster, forms)

    differences = []
    for form, should_work in forms:
        client, outcome = library.start(variables_of(cluster, form)), "it works"
        try:
            client.do("connect")
            client.do("get", key="key", timeout=seconds_for(should_work))
        except Failure as failure:
            outcome = failure
        client.end()
        if should_work != (outcome == "it works"):
            differences.append(f"{form}: {outcome}")
    assert not differences, "unlike with the commands:\n" + "\n".join(differences)


@row()
def endpoints(cluster, library):
    """Every form of QUORATE_ENDPOINTS means what it means to the commands."""
    cluster.network.groups["_quorate"] = [1]
    cluster.put("key")
    working = [
        f"{cluster.network.address(1)}:7401",
        f"HTTP://{MEMBER}/",
        f" {DEAD}, {MEMBER},",
        f'"{DEAD};{DEAD} {MEMBER}"',
        "srv:_quorate._tcp.example.com",
    ]
    failing = ["db1.example.com", f"https://{MEMBER}", f"{MEMBER},ftp://{MEMBER}", f"{MEMBER}/v1"]
    yield from compare_with_commands(
        cluster, library, *([{"ENDPOINTS": text} for text in texts] for texts in (working, failing))
    )


def save_certificates(cluster):
    cluster.command("put", "key", "x")
    pem = Path("ca.pem").read_text()
    Path("ca.der").write_bytes(ssl.PEM_cert_to_DER_cert(pem))
    Path("ca-edited.pem").write_text("\ufeff" + pem, newline="\r\n")
    Path("both.pem").write_text(Path("client.pem").read_text() + Path("client-key.pem").read_text())


@row(tls=True, long=True)
def tls(cluster, library):
    """Every form of the variables for TLS means what it means to the commands."""
    yield lambda: save_certificates(cluster)
    working = [
        {"ENDPOINTS": f"https://{MEMBER}"},
        {"CLIENT_TLS_CA": "ca.der"},
        {"CLIENT_TLS_CA": "ca-edited.pem"},
        {"CLIENT_TLS_CERT": "both.pem", "CLIENT_TLS_KEY": "both.pem"},
    ]
    failing = [
        {"ENDPOINTS": f"http://{MEMBER}"},
        # The members' certificate has no address.
        {"ENDPOINTS": f"{cluster.network.address(1)}:7401"},
        {"CLIENT_TLS_CA": "client-ca.pem"},
        {"CLIENT_TLS_CA": None},
        {"CLIENT_TLS_KEY": None},
    ]
    yield from compare_with_commands(cluster, library, working, failing)


def save_secrets(cluster):
    cluster.put("key")
    cluster.enable_auth(shop="open: sesame")
    token = cluster.command("auth", "login").strip()
    Path("password").write_text("\ufeffopen: sesame\r\n")
    Path("password-utf16").write_text("open: sesame\n", encoding="utf-16")
    Path("two-lines").write_text("open: sesame\nmore\n")
    Path("token").write_text(f" {token} \n")
    return token


@row()
def secrets(cluster, library):
    """Every form of the variables for passwords and tokens means what it means to the commands."""
    token = yield lambda: save_secrets(cluster)
    working = [
        {"USER": "shop", "PASSWORD": "open: sesame\n", "TOKEN": "ignored"},
        {"USER": "shop:open: sesame"},
        {"USER": "shop", "PASSWORD_FILE": "password", "PASSWORD": "ignored"},
        {"USER": "shop", "PASSWORD_FILE": "password-utf16"},
        {"TOKEN": token},
        {"TOKEN_FILE": "token", "TOKEN": "ignored"},
    ]
    failing = [
        {"USER": "shop", "PASSWORD": "wrong", "TOKEN": token},
        {"USER": "shop", "PASSWORD_FILE": "two-lines"},
        {"USER": "shop", "PASSWORD_FILE": "missing", "PASSWORD": "open: sesame"},
    ]
    yield from compare_with_commands(cluster, library, working, failing)


def add_user(cluster):
    Path("password").write_text("old")
    cluster.enable_auth(shop="old")


def replace(cluster, file):
    if file == "password":
        Path("password.new").write_text("new")
        Path("password.new").replace("password")
        cluster.command("user", "passwd", "shop", "--new-password-file=password")
    else:
        {"certificate": cluster.replace_clients_ca, "ca": cluster.replace_members_ca}[file]()
    cluster.restart_in_turn()


@row("certificate", "ca", "password", tls=True, long=["ca", "password"])
def replaced(cluster, library, file):
    """A file is replaced, and the members restart and accept only the new one. The holder keeps its lock."""
    login = {}
    if file == "password":
        login = {"USER": "shop", "PASSWORD_FILE": "password"}
        yield lambda: add_user(cluster)
    client = library.connect(**login)
    lock = client.lock(f"locks/{library}", ttl=10)

    yield lambda: replace(cluster, file)
    time.sleep(10)  # The TTL.
    client.expect_held(lock)


def expect_unused(stranger, library):
    found = stranger.call(1, "kv/range", range_of(f"{library}/"), PATIENCE)
    assert found and not found.get("kvs"), f"the client has written to the other cluster: {found}"


@row("option", "variable", long=["option"])
def cluster_id(cluster, library, source):
    """A client that knows its cluster's id never uses an endpoint of another cluster."""
    stranger = yield cluster.start_stranger
    cluster.put("real")
    number = json.loads(cluster.command("get", "real", "--output=json"))["header"]["cluster_id"]
    option, variables = (str(number), {}) if source == "option" else (None, {"QUORATE_CLUSTER_ID": str(number)})

    # A client may pick its first endpoint at random, so each new one is another chance to go wrong.
    client = library.start({"QUORATE_ENDPOINTS": f"{stranger.endpoint(1)},{MEMBER}", **variables})
    for _ in range(8):
        client.do("connect", cluster_id=option)
        assert client.do("get", key="real", level="eventual")["size"], "the client has read from the other cluster"
        client.lock(f"{library}/lock-{time.monotonic()}")
        client.do("close")

    client = library.start({"QUORATE_ENDPOINTS": stranger.endpoint(1), **variables})
    client.do("connect", cluster_id=option)
    # On a busy machine, a short timeout can pass before the first response.
    reasons = (client.begin("put", key=f"{library}/key", timeout=seconds).reason() for seconds in (1, 10))
    assert "wrong_cluster" in reasons, "a put to the other cluster has not failed with wrong_cluster"
    expect_unused(stranger, library)


@row(long=True)
def cluster_id_forms(cluster, library):
    """Every form of QUORATE_CLUSTER_ID means what it means to the commands."""
    cluster.put("key")
    number = json.loads(cluster.command("get", "key", "--output=json"))["header"]["cluster_id"]
    working = ["", " ", '""', f'"{number}"', f"' {number} '", f"\ufeff{number}\r\n"]
    failing = ["0", "12345", "-1", "none", f"{number}0000", f"{int(number):#x}"]
    yield from compare_with_commands(
        cluster, library, *([{"CLUSTER_ID": text} for text in texts] for texts in (working, failing))
    )


@row(size=3, long=True)
def misleading_addresses(cluster, library):
    """The addresses that the members advertise lead to another cluster, as behind a tunnel. It serves no call."""
    stranger = yield cluster.start_stranger
    cluster.network.misled[cluster.network.address(library.host)] = STRANGER
    cluster.put("real")
    follower = cluster.follower()
    tunnels = [f"{cluster.network.address(member)}:7401" for member in (follower, *set(cluster.ids) - {follower})]

    client = library.connect(tunnels[:1])
    lock = client.lock(f"{library}/lock")
    for number in range(20):
        client.do("put", key=f"{library}/{number}", lock=lock)
        assert client.do("get", key="real")["size"], "the client has read from the other cluster"
    expect_unused(stranger, library)

    # Only the leader serves this level, and only the endpoints lead to it.
    assert library.connect(tunnels).do("get", key="real", level="lease-or-index")["size"]
