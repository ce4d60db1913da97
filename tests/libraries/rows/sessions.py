"""Sessions store the responses to writes, and a small member has little room for them."""

from harness.library import expect_success
from harness.limits import SMALL_MEMBER, Sessions
from harness.table import row
from harness.waiting import PATIENCE, eventually


@row(flags=SMALL_MEMBER, apart=True, long=True)
def large_responses(cluster, library):
    """Two clients' transactions have three times as many responses as the member can store. None stalls or fails."""
    cluster.put("document", "x" * 100_000)
    clients = [library.connect() for _ in range(2)]

    txns = [
        client.begin(
            "txn", gets=["document"], puts=[f"seen/{client.process.pid}/{number}"]
        )
        for number in range(64)
        for client in clients
    ]
    puts = [client.begin("put", key="small") for client in clients]
    expect_success(txns + puts)

    assert {tuple(call.value()) for call in txns} == {(100_000,)}, (
        "a transaction has not read the document"
    )
    assert [pair["version"] for pair in cluster.pairs("seen/")] == ["1"] * len(txns), (
        "not each was applied once"
    )


@row(flags=SMALL_MEMBER, apart=True, long=True)
def idle_clients(cluster, library):
    """Clients get a large response each, and are then idle. They soon free it, and can still write afterwards."""
    cluster.put("document", "x" * 1_450_000)

    # The member has room for two of these responses.
    clients = [library.connect() for _ in range(3)]
    for number, client in enumerate(clients):
        assert client.do("txn", gets=["document"], puts=[f"seen/{number}"]) == [
            1_450_000
        ]
    eventually(
        lambda: cluster.metric("quorate_session_memory_bytes") < 10_000,
        "the responses are freed",
        PATIENCE / 2,
    )

    for number, client in enumerate(clients):
        client.do("put", key=f"seen/{number}")
    assert [pair["version"] for pair in cluster.pairs("seen/")] == ["2"] * len(
        clients
    ), "not each was applied once"


@row(flags=Sessions.flags, apart=True, long=True)
def release_without_session(cluster, library):
    """A holder's session has ended, as it does when idle, and there is no room for another. The holder can still release."""
    client = library.connect()
    lock = client.lock("locks/quiet", ttl=120)

    sessions = [
        line.split()[0]
        for line in cluster.command("lease", "list").splitlines()
        if "session" in line
    ]
    assert sessions, "the client has no session"
    for session in sessions:
        cluster.command("lease", "revoke", session)
    Sessions.fill(cluster)

    client.do("unlock", lock=lock)
    assert cluster.count("locks/quiet/") == 0, "the entry still blocks the queue"
