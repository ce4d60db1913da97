"""A call on a range concerns exactly its keys, at one revision."""

from itertools import count

from harness.table import row


@row(flags=["--range-pairs-max=100"])
def long_listing(cluster, library):
    """A prefix has more keys than one response can carry. A listing without a limit has all of them."""
    keys = [f"users/{number:03}" for number in range(250)]
    yield lambda: cluster.put_all(keys)

    listed = library.connect().do("list", key="users/")
    assert listed == [[key, "x"] for key in keys], f"the listing has {len(listed)} of {len(keys)} keys"


@row(flags=["--range-pairs-max=4"])
def bounds(cluster, library):
    """Listings, counts and deletions respect a prefix or a range. Listings also respect their limit and order."""
    prefix, client = f"{library}/", library.connect()
    keys = [f"{prefix}{number}" for number in range(10)]
    neighbors = [f"{library}.", f"{library}0"]
    cluster.put_all(keys + neighbors)

    pairs, middle = [[key, "x"] for key in keys], {"key": keys[2], "end": keys[8]}
    for command, arguments, expected in [
        ("list", {"key": prefix, "limit": 3}, pairs[:3]),
        ("list", {"key": prefix, "descending": True}, pairs[::-1]),
        ("list", {"key": prefix, "keys_only": True}, [[key, ""] for key in keys]),
        ("list", middle, pairs[2:8]),
        ("list", {**middle, "descending": True, "limit": 2}, [pairs[7], pairs[6]]),
        ("stream", middle, pairs[2:8]),
        ("count", {"key": prefix}, 10),
        ("count", middle, 6),
        ("delete", middle, 6),
        ("list", {"key": prefix}, pairs[:2] + pairs[8:]),
        ("delete", {"key": prefix}, 4),
    ]:
        result = client.do(command, **arguments)
        assert result == expected, f"{command} with {arguments} has returned {result}"

    assert [pair["key"] for pair in cluster.pairs(str(library))] == neighbors


@row(flags=["--range-pairs-max=2"], long=True)
def one_revision(cluster, library):
    """Transactions keep rewriting all keys of a prefix. A stream, and a listing of many pages, show only one of them."""
    keys, values = [f"{library}/{number:02}" for number in range(100)], map(str, count())
    client = library.connect()
    cluster.put_all(keys, next(values))

    for command, descending in [("stream", False), ("list", False), ("list", True)] * 3:
        call = client.begin(command, key=f"{library}/", descending=descending)
        while not call.done():
            cluster.put_all(keys, next(values))

        assert [key for key, _ in call.value()] == sorted(keys, reverse=descending)
        assert len(seen := {value for _, value in call.value()}) == 1, f"a {command} has mixed the values {seen}"
