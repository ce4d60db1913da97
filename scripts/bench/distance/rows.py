"""The calls that the benchmark times, and the least time that each can take."""

from typing import NamedTuple


class Row(NamedTuple):
    title: str
    # The program that times the call: the Go `timer`, the timer with a store's `command`, or `quorate bench`.
    driver: str
    words: str
    # The steps that the call must take one after the other.
    writes: int = 0
    reads: int = 0
    connects: int = 0

    def least_ms(self, members: int, at_leader: bool, member_trip_ms: float, client_trip_ms: float) -> float:
        """Counts the round trips that the call's guarantee needs.

        The leader asks a majority, and a follower first asks the leader. A read or a renewal at a follower of three
        needs no third member, because the follower and the leader are a majority.
        """
        write = client_trip_ms + member_trip_ms * (1 if at_leader else 2)
        read = client_trip_ms + member_trip_ms * (1 if at_leader or members == 3 else 2)
        return self.writes * write + self.reads * read + self.connects * client_trip_ms


ROWS = {
    "put": Row("put", "timer", "put", writes=1),
    "watch": Row("a put, until its watcher hears", "timer", "watch", writes=1),
    "get": Row("linearizable get", "timer", "get", reads=1),
    "get-8": Row("eight gets at once", "timer", "-callers=8 get", reads=1),
    "renew": Row("renewal of a lease", "timer", "renew", reads=1),
    "renew-8": Row("eight renewals at once", "timer", "-callers=8 renew", reads=1),
    # After the release, the waiter reads the queue, and then its own key.
    "mutex": Row("hand-over of Go's mutex", "timer", "mutex", writes=1, reads=2),
    "hand-over": Row("hand-over of the store's own lock", "bench", "--clients=8", writes=1),
    "lock": Row("the store's own lock and release, uncontended", "bench", "--clients=1", writes=2),
    "command-put": Row("command: `put`", "command", "put key value", writes=1, connects=1),
    "command-get": Row("command: `get`", "command", "get key", reads=1, connects=1),
    "command-lock": Row("command: `lock job -- true`", "command", "lock job -- true", writes=2, connects=1),
}
