"""A client is closed while it is busy."""

from harness.table import row
from harness.waiting import eventually

# Closing may wait a few seconds for the cluster, but not for a call's timeout or a lock's TTL.
CLOSE_SECONDS = 10
TTL = 120
TROUBLES = ("paused", "no_quorum", "unreachable", "rebuilt", "uploading")


def disturb(cluster, state):
    match state:
        case "paused":
            cluster.inflict("paused", *cluster.ids)
        case "no_quorum":
            cluster.lose_quorum()
        case "unreachable":
            cluster.network.hide_members()
        case "rebuilt":
            cluster.rebuild()


@row("healthy", *TROUBLES, size=3, long=TROUBLES)
def close(cluster, library, state):
    """Closing a client with a lock, a waiter, a watch and calls returns promptly, ends them, and leaves nothing running."""
    # A library may keep a runtime for the whole process, which the first client starts.
    client = library.connect()
    client.do("get", key="key")
    client.do("close")
    eventually(lambda: not client.connections(), "the first client has no connections")
    idle = client.do("tasks")

    name = f"locks/{library}"
    client.do("connect")
    client.lock(name, TTL)
    calls = [client.begin_lock(name, TTL), client.watch(f"{library}/")]
    eventually(lambda: cluster.count(f"{name}/") == 2, "the waiter is in the queue")
    assert client.do("tasks") > idle, "the adapter does not count the client's tasks"

    yield lambda: disturb(cluster, state)
    if state == "uploading":
        cluster.network.throttle(library.host, "upload")
        calls += [client.begin("put", key="large", size=500_000, timeout=TTL) for _ in range(100)]
    sent = client.traffic("upload")
    calls += [client.begin(command, key="key", timeout=TTL) for command in ("put", "get")]
    eventually(lambda: client.traffic("upload") > sent or calls[-1].done(), "the calls are on their way")

    client.begin("close").value(CLOSE_SECONDS)
    for call in calls:
        call.failure(CLOSE_SECONDS)
    eventually(lambda: client.do("tasks") <= idle, lambda: f"{idle} tasks are left, instead of {client.do('tasks')}")
    eventually(lambda: not client.connections(), "the client has no connections")
