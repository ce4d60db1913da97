"""The clients that look on in every case: a writer, a watch, a job under a lock, and a waiter for that lock."""

import base64
import itertools
import time
from pathlib import Path

from network import CLIENTS, background
from rig import within


def encoded(text):
    return base64.b64encode(str(text).encode()).decode()


def output(name):
    return Path(f"{name}.out").read_text()


class Onlookers:
    def __init__(self, cluster):
        self.cluster, self.acknowledged = cluster, {}
        # etcdctl would let its command run on without the lock.
        job = [] if cluster.is_etcd else ["--", "sh", "-c", "echo held; exec sleep 1d"]
        self.holder = cluster.spawn(CLIENTS, "holder", *cluster.client("lock", "job", *job))
        cluster.spawn(CLIENTS, "watch", *cluster.client("watch", "news"))
        background(self.write)
        assert within(30, lambda: output("holder") and self.events()), "the onlookers did not start"
        self.waiter = cluster.spawn(CLIENTS, "waiter", *cluster.client("lock", "job", *job))
        queue = {"key": encoded("job/"), "range_end": encoded("job0")}
        assert within(30, lambda: cluster.call(1, "kv/range", queue).get("count") == "2"), "the waiter did not queue"
        self.began = time.monotonic()

    def write(self):
        """Starts a put at a fixed rate, whether or not the earlier ones are answered."""

        def put(number, endpoint):
            sent = time.monotonic()
            if self.cluster.post(endpoint, "kv/put", {"key": encoded("news"), "value": encoded(f"#{number}")}):
                self.acknowledged[f"#{number}"] = sent, time.monotonic()

        for number, endpoint in enumerate(itertools.cycle(self.cluster.endpoints)):
            background(put, number, endpoint)
            time.sleep(0.1)

    def events(self):
        return [word for word in output("watch").split() if word.startswith("#")]

    def longest_pause(self):
        moments = [done for _, done in list(self.acknowledged.values()) if done > self.began]
        return max(b - a for a, b in itertools.pairwise(sorted([self.began, *moments, time.monotonic()])))

    def watch_is_complete(self):
        """Whether the watch soon has each write that was acknowledged so far, once."""
        written = {value for value, (sent, _) in list(self.acknowledged.items()) if sent > self.began}
        has_all = within(10, lambda: written <= set(self.events()))
        events = self.events()
        return has_all and len(events) == len(set(events))

    def lock_is_kept(self):
        return self.holder.poll() is None and not output("waiter")

    def waiter_takes_over(self):
        self.holder.terminate()
        within(25, lambda: output("waiter") or self.waiter.poll() is not None)
        return bool(output("waiter"))
