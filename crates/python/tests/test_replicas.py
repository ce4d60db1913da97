import asyncio
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import in_loop, queued, until

import quorate


@pytest.fixture
def peers(addresses):
    return sorted(addresses[:3])


@pytest.fixture
def start(tmp_path, peers):
    started = []

    def start(own):
        settings = {"peers": peers, "advertise_peer": own, "default_timeout": "30s", "shutdown_timeout": "120s"}
        started.append(node := quorate.Node.start(tmp_path / own, **settings))
        node.ready(timeout=60)
        return node

    yield start
    with ThreadPoolExecutor() as pool:
        list(pool.map(quorate.Node.close, started))


@pytest.fixture
def nodes(start, peers):
    with ThreadPoolExecutor(3) as pool:
        return list(pool.map(start, peers))


def members_when(node, condition):
    members = node.members()
    while not condition(members):
        members = node.members_changed(members, timeout=60)
    return members


def test_every_replica_gets_its_turn_at_a_busy_key(nodes):
    def count_updates(node):
        own = 1
        while int(node.update("busy", lambda old: str(int(old or 0) + 1)).value) < 600:
            own += 1
        return own

    with ThreadPoolExecutor(3) as pool:
        counts = list(pool.map(count_updates, nodes))
    assert min(counts) * 20 >= sum(counts) == int(nodes[0].get("busy").value), counts


def test_a_replica_replaces_its_lost_disk(nodes, start, peers, tmp_path):
    nodes[0].put("key", "value")
    nodes[2].close()
    shutil.rmtree(tmp_path / peers[2])
    again = start(peers[2])
    assert again.get("key").text == "value"
    members = members_when(nodes[0], lambda members: nodes[2].id not in [member.id for member in members])
    assert [(member.peer_address, member.is_voter) for member in members] == [(peer, True) for peer in peers]


def test_the_others_learn_that_the_leader_has_left(nodes):
    members = members_when(nodes[0], lambda members: any(member.is_leader for member in members))
    leader, other, _ = sorted(nodes, key=lambda node: node.id != next(it.id for it in members if it.is_leader))
    lock = leader.lock("ledger", ttl=600).acquire()
    leader.leave()
    members_when(other, lambda members: sorted(member.is_leader for member in members) == [False, True])
    assert not lock.held and queued(other, "ledger") == 0
    with pytest.raises(quorate.Closed):
        leader.get("key")


def test_leaving_hands_a_lock_over_only_after_its_block(nodes):
    with ThreadPoolExecutor() as pool:
        with pytest.raises(quorate.LockLost, match="shutting down"), nodes[0].lock("ledger", ttl=600) as lock:
            leaving = pool.submit(nodes[0].leave)
            until(lambda: not lock.held)
            with pytest.raises(quorate.NotAcquired):
                nodes[1].lock("ledger", wait=0.5).acquire()
        leaving.result()
    assert queued(nodes[1], "ledger") == 0


def test_the_only_voter_cannot_leave(node):
    node.ready()
    with pytest.raises(quorate.Invalid, match="only voter"):
        node.leave()
    node.put("key", "value")


def test_a_wait_for_other_members_times_out(node):
    node.ready()
    assert node.members_changed([]) == node.members()
    with pytest.raises(TimeoutError):
        node.members_changed(node.members(), timeout=0.05)


def test_a_client_lists_the_members(cluster, client):
    members = client.members()
    assert [(member.id, member.client_address) for member in members] == list(enumerate(cluster.endpoints, 1))
    assert all(member.is_voter and not member.is_read_replica and member.replaces is None for member in members)


@in_loop
async def test_a_replica_leaves_under_asyncio(tmp_path, peers):
    settings = {"peers": peers[:2], "default_timeout": "30s"}
    starts = (quorate.aio.Node.start(tmp_path / own, advertise_peer=own, **settings) for own in peers[:2])
    first, second = await asyncio.gather(*starts)
    async with first, second:
        await asyncio.gather(first.ready(), second.ready())
        members = await first.members()
        await second.leave()
        while len(members) > 1:
            members = await first.members_changed(members, timeout=60)
        assert (members[0].id, members[0].client_address) == (first.id, None)


def test_a_replica_with_the_data_of_another_cluster_reports_the_conflict(tmp_path, peers):
    def start(own, listed):
        return quorate.Node.start(tmp_path / str(peers.index(own)), peers=listed, advertise_peer=own)

    for own in peers[:2]:
        with start(own, [own]) as alone:
            alone.ready()
            assert alone.status().conflict is None
    with start(peers[0], peers) as first:
        first.ready()
        with start(peers[1], peers) as second:
            conflict = second.status().conflict
            assert (conflict.cause, conflict.is_serving) == ("other_cluster", False)
            assert peers[0] in conflict.description
