"""The things that last: holders, waiters, candidates, observers, registrations, watches and mirrors.

Each can be started, and given a change that it must see. All changes are deletions, because no limit refuses those.
"""

import itertools

from rig import within

from .waiting import PATIENCE

TTL = 10
# How often a thing can be changed.
CHANGES = 2

_numbers = itertools.count()


class Thing:
    """The constructor writes the keys that the thing needs, so call it while the cluster has room."""

    # Whether the first change ends the thing.
    changes_once = False
    # The words of a warning about the thing, for libraries that do not name its key.
    warning = None

    def __init__(self, cluster, library, client, ttl=TTL):
        self.cluster, self.library, self.client, self.ttl = cluster, library, client, ttl
        self.name = f"{library}/{self}{next(_numbers):03}"
        self.prefix, self.call, self.changes = f"{self.name}/", None, 0
        self.prepare()

    def __str__(self):
        return type(self).__name__.lower()

    def prepare(self):
        pass

    def start(self):
        raise NotImplementedError

    def has_started(self):
        return bool(self.call.items)

    def change(self):
        self.delete()
        self.changes += 1

    def delete(self):
        self.cluster.delete(self.cluster.pairs(self.prefix)[0]["key"])

    def has_seen(self):
        """Returns whether the thing has reacted to its last change."""
        raise NotImplementedError

    def has_reported(self):
        """Returns whether the library has told the program that the thing is in trouble, without ending it."""
        return any(self.name in line or (self.warning and self.warning in line) for line in self.library.log_lines())

    def failure(self):
        return self.call.failure() if self.call.done() else None

    def describe(self):
        state = self.failure() or f"started: {self.has_started()}, items: {self.call.items[-3:]}"
        return f"the {self} ({state})"


class Holder(Thing):
    changes_once = True

    def start(self):
        self.call = self.client.begin_lock(self.name, self.ttl)

    def has_started(self):
        return self.call.done() and not self.failure()

    def delete(self):
        assert self.client.do("held", lock=self.call.number), "the holder has lost an intact lock"
        super().delete()

    def has_seen(self):
        return not self.client.do("held", lock=self.call.number)


class Waiter(Thing):
    changes_once = True

    def prepare(self):
        self.cluster.enqueue(self.name)
        self.token = None

    def start(self):
        self.call = self.client.begin_lock(self.name, self.ttl)

    def has_started(self):
        self.token = self.token or self.token_in_queue()
        return bool(self.token)

    def token_in_queue(self):
        return next((int(pair["create_revision"]) for pair in self.cluster.pairs(self.prefix)[1:]), None)

    def delete(self):
        assert self.token_in_queue() == self.token, f"the {self} has lost its place"
        super().delete()

    def has_seen(self):
        return self.call.done() and not self.failure() and self.call.value() == self.token


class Candidate(Waiter):
    warning = "cannot wait for a lock or an election"

    def start(self):
        self.call = self.client.begin("lead", key=self.name, ttl=self.ttl, timeout=None)

    def has_seen(self):
        return self.call.items == [self.token]


class Observer(Thing):
    warning = "cannot observe"

    def prepare(self):
        for _ in range(CHANGES + 1):
            self.cluster.enqueue(self.name)
        self.tokens = [int(pair["create_revision"]) for pair in self.cluster.pairs(self.prefix)]

    def start(self):
        self.call = self.client.begin("observe", key=self.name, timeout=None)

    def has_seen(self):
        return self.call.items[-1] == [self.tokens[self.changes], "x"]


class Registration(Thing):
    def start(self):
        self.call = self.client.begin("register", key=f"{self.prefix}key", ttl=self.ttl, timeout=None)

    def has_started(self):
        return self.call.done() and not self.failure()

    def delete(self):
        assert self.cluster.count(self.prefix), "the registration has lost its key"
        super().delete()

    def has_seen(self):
        return bool(self.cluster.count(self.prefix))


class Watch(Thing):
    def prepare(self):
        self.keys = [f"{self.prefix}{number}" for number in range(CHANGES)]
        self.revision = max(map(self.cluster.put, self.keys))

    def start(self):
        self.call = self.client.begin("watch", key=self.prefix, revision=self.revision + 1, timeout=None)

    def has_seen(self):
        return self.call.items == ["started", *self.keys[: self.changes]]


class Mirror(Watch):
    def start(self):
        self.call = self.client.begin("snapshots", key=self.prefix, timeout=None)
        self.contact = self.client.begin("mirror", key=self.prefix, timeout=None)

    def has_seen(self):
        return self.call.items[-1] == [[key, "x"] for key in self.keys[self.changes :]]

    def has_reported(self):
        # A program that has a mirror must be able to tell without reading a log.
        return self.contact.items[-1] is False if self.contact.items else super().has_reported()


THINGS = (Holder, Waiter, Candidate, Observer, Registration, Watch, Mirror)


def wait_for_each(things, condition, what, seconds=PATIENCE):
    """Waits until `condition` has been true for each thing."""
    behind = list(things)

    def is_none_behind():
        behind[:] = [thing for thing in behind if not condition(thing)]
        return not behind

    assert within(seconds, is_none_behind, 0.25), (
        f"waited {seconds} s until each {what}, in vain for {', '.join(thing.describe() for thing in behind)}"
    )


def start_all(things):
    for thing in things:
        thing.start()
    wait_for_each(things, lambda thing: thing.has_started(), "has started")


def expect_all_work(things, seconds=PATIENCE):
    for thing in things:
        thing.change()
    wait_for_each(things, lambda thing: thing.has_seen(), "has seen its change", seconds)
