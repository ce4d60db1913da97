import asyncio
import multiprocessing
import os
import signal
import socket
from contextlib import ExitStack

import pytest

import quorate


@pytest.fixture
def members(addresses):
    return {member: {"peer": addresses.pop(), "client": addresses.pop()} for member in (1, 2, 3)}


def test_closing_frees_the_directory_whatever_handles_remain(node, tmp_path):
    lock, events = node.lock("ledger").acquire(), node.watch("other")
    lock.put("key", "value")
    with pytest.raises(quorate.Invalid, match=tmp_path.name):
        quorate.Node.start(tmp_path)
    node.close()
    with quorate.Node.start(tmp_path) as again:
        again.ready()
        assert (again.get("key").text, again.status().keys, again.client_address) == ("value", 1, None)
    assert not lock.held and list(events) == []


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")
def test_closing_frees_the_ports_that_a_forked_child_has_inherited(tmp_path, addresses):
    ports = {setting: addresses.pop() for setting in ("advertise_peer", "listen_client", "listen_probes")}
    child = multiprocessing.get_context("fork").Process(target=signal.pause)
    with quorate.Node.start(tmp_path / "first", **ports) as node:
        node.ready()
        child.start()
    try:
        with quorate.Node.start(tmp_path / "second", **ports) as again:
            again.ready()
    finally:
        child.kill()
        child.join()


def test_three_members_replicate_and_serve_clients(tmp_path, members):
    async def main():
        starts = (quorate.aio.Node.start(tmp_path / str(id), id=id, members=members) for id in members)
        first, second, third = await asyncio.gather(*starts)
        async with second, third, quorate.aio.connect(third.client_address, timeout=30) as client:
            async with first:
                await first.ready()
                await first.put("key", "value")
            await second.ready()
            assert (await second.get("key")).text == (await client.get("key")).text == "value"

    asyncio.run(main())


def test_a_cancelled_start_frees_the_port_and_the_directory(tmp_path, members):
    with ExitStack() as stack:
        for silent in (2, 3):
            stack.enter_context(socket.create_server(("127.0.0.1", int(members[silent]["peer"].split(":")[1]))))
        for _ in range(2):
            with pytest.raises(asyncio.TimeoutError):
                asyncio.run(asyncio.wait_for(quorate.aio.Node.start(tmp_path, id=1, members=members), 0.5))


@pytest.mark.parametrize("setting", ["hartbeat", "heartbeat", "members"])
def test_a_wrong_setting_is_named(tmp_path, setting):
    with pytest.raises(quorate.Invalid, match=f"setting {setting}"):
        quorate.Node.start(tmp_path, **{setting: 1})


def test_a_capital_m_is_not_read_as_months(tmp_path):
    with pytest.raises(quorate.Invalid, match=r"setting backup_every.*minutes or months"):
        quorate.Node.start(tmp_path, backup_every="30M")
    with quorate.Node.start(tmp_path, backup_every="30m") as node:
        node.ready()


def test_a_failed_start_has_a_cause(node, tmp_path):
    def cause(data_dir, **settings):
        with pytest.raises(quorate.Invalid) as raised:
            quorate.Node.start(data_dir, **settings)
        return raised.value.start_cause

    assert cause(tmp_path) == "data_dir_in_use"
    assert cause(tmp_path / "a", hartbeat="1s") == cause(tmp_path / "a", peers=[]) == "settings"
    with socket.create_server(("127.0.0.1", 0)) as listener:
        taken = "{}:{}".format(*listener.getsockname())
        assert cause(tmp_path / "b", advertise_peer=taken) == "address"
        assert cause(tmp_path / "c", listen_client=taken) == "address"


def test_settings_take_the_forms_of_the_configuration_file(tmp_path):
    with quorate.Node.start(tmp_path, engine_cache_bytes="64MiB", limits={"value_bytes_max": "1KiB"}) as node:
        node.ready()
        with pytest.raises(quorate.Invalid, match="value") as refused:
            node.put("key", "x" * 1025)
        assert (refused.value.limit_name, refused.value.limit) == ("limits.value_bytes_max", 1024)


@pytest.mark.quorate_cluster(tls=True)
def test_a_node_and_a_forked_client_keep_their_files_in_another_working_directory(quorate_cluster, python, tmp_path):
    source = """
        import os, shutil, quorate
        files = [shutil.copy(os.environ[f"QUORATE_CLIENT_TLS_{name}"], name) for name in ("CA", "CERT", "KEY")]
        client, node = quorate.Client(tls=quorate.Tls(*files), timeout=30), quorate.Node.start("data")
        os.mkdir("elsewhere")
        os.chdir("elsewhere")
        node.ready()
        for number in range(20):
            node.put(f"k{number}", os.urandom(100_000))
        node.close()
        if os.fork() == 0:
            client.put("key", "value")
            os._exit(0)
        print(os.wait()[1], os.listdir())
    """
    output, errors = python(source, os.environ | quorate_cluster.env, cwd=tmp_path).communicate(timeout=60)
    assert output == "0 []\n", errors


@pytest.mark.parametrize("size", [1000, 200_000])
def test_a_write_of_any_size_leaves_a_leader_that_hangs(quorate_cluster, tmp_path, addresses, size):
    seeds = [member.peer_address for member in quorate_cluster.connect().members()]
    with quorate.Node.start(tmp_path, join=seeds, advertise_peer=addresses.pop(), learner=True) as node:
        node.ready()
        node.put("key", "opens the session", timeout=30)
        quorate_cluster.pause("leader")
        # The connection to the leader would be given up only after 4 s.
        assert node.put("key", "x" * size, timeout=3.5).header.revision


def test_a_member_without_a_quorum_is_live_but_not_ready(tmp_path, members):
    async def main():
        starts = (quorate.aio.Node.start(tmp_path / str(id), id=id, members=members) for id in members)
        first, second, third = await asyncio.gather(*starts)
        async with first:
            async with second, third:
                while not await first.readyz():
                    await asyncio.sleep(0.02)
            while verdict := await first.readyz():
                await asyncio.sleep(0.02)
            assert "[-]" in verdict.text and await first.livez() == quorate.Verdict(True, "ok\n")
            assert "quorate_keys 0" in await first.metrics()

    asyncio.run(asyncio.wait_for(main(), 60))


def test_a_member_restarts_after_a_crash_although_a_forked_child_lives(python, tmp_path, addresses):
    ports = {setting: addresses.pop() for setting in ("advertise_peer", "listen_client", "listen_probes")}
    source = f"""
        import os, quorate
        node = quorate.Node.start("data", **{ports})
        node.ready()
        node.put("key", "value")
        if os.fork() == 0:
            print("forked")
        os.read(0, 1)
    """
    parent = python(source, os.environ, cwd=tmp_path)
    assert parent.stdout.readline() == "forked\n"
    parent.kill()
    parent.wait()
    with quorate.Node.start(tmp_path / "data", **ports) as again:
        again.ready()
        assert again.get("key").text == "value"
