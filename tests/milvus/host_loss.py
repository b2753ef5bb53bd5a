"""Each member's host goes silent in turn, and closes no connection, while Milvus inserts and searches."""
import base64
import itertools
import time
from collections import namedtuple

from ..stores.polling import until
from .setups import run
from ..stores.sidecar import HAProxy, Sidecar
from ..stores.stores import Store
from .trial import read_back
from .writers import DATA_TIMEOUT, DIMENSIONS, Writers

FAULTS = {"disconnected": Store.disconnected, "frozen": Store.frozen}
# The longest allowed time between two inserts, in seconds.
GAPS = {"follower": 2, "leader": 3, "sidecar": 2}
# Seconds for which clients are still watched after a fault.
AFTERWARDS = 5

Part = namedtuple("Part", "setup proxy")
PARTS = {
    "host-loss-store": Part("store", Sidecar),
    "host-loss-standalone": Part("standalone", Sidecar),
    "host-loss-cluster-store": Part("cluster-store", Sidecar),
    "host-loss-cluster": Part("cluster", Sidecar),
    "host-loss-haproxy": Part("standalone", HAProxy),
    # Milvus must fail in these, or the faults prove nothing.
    "host-loss-direct": Part("standalone", None),
    "host-loss-etcd": Part("etcd", None),
}


class Clients(Writers):
    """Also searches, and changes metadata at a moderate rate."""

    def count(self):
        found = self.rows.search([[0.5] * DIMENSIONS], "v", {"metric_type": "L2"}, 1, timeout=DATA_TIMEOUT, retry_times=0)
        assert len(found) == 1
        super().count()

    def change(self):
        super().change()
        self.ended.wait(0.2)


def sessions(store):
    """The session keys with their leases."""
    key, end = (base64.b64encode(text).decode() for text in (b"by-dev/meta/session/", b"by-dev/meta/session0"))
    hosts = itertools.cycle(store.hosts)
    response = until(lambda: store.ask(next(hosts), "kv/range", key=key, range_end=end), "the session keys")
    return {(each["key"], each["lease"]) for each in response["kvs"] if "lease" in each}


def observe(store, milvus, clients, victim, name, fault):
    """Runs a fault, prints its effect, and returns what is wrong."""
    store.until_writable()
    before = sessions(store)
    first, clients.errors = len(clients.inserts) - 1, []
    fault()
    time.sleep(AFTERWARDS)
    times = [*clients.inserts[first:], time.monotonic()]
    gap = max(after - earlier for earlier, after in zip(times, times[1:]))
    # Like any etcd write, a change of metadata fails if it was sent to the lost member.
    errors = [error for work, error in clients.errors if work != "change"]
    expired, exited = len(before - sessions(store)), sum(process.has_ended() for process in milvus.processes)
    outcome = (
        f"{victim} {name}: longest gap {gap:.2f} s, {len(errors)} inserts or searches failed, "
        f"{expired} sessions expired, {exited} processes exited"
    )
    print(f"  {outcome}", *errors[:1], flush=True)
    return [outcome] if gap > GAPS[victim] or errors or expired or exited else []


def lose_hosts(store, milvus, faults, seconds):
    """Returns what is wrong. Without a proxy, it stops at the first problem."""
    problems = []
    with Clients(everything=False) as clients:
        time.sleep(AFTERWARDS)
        for name in faults:
            leader = store.leader()
            for member in sorted(store.members, key=lambda member: member is leader):

                def silence():
                    with FAULTS[name](store, member):
                        time.sleep(seconds)

                problems += observe(store, milvus, clients, "leader" if member is store.leader() else "follower", name, silence)
                if problems and not store.sidecar:
                    return problems
        if store.sidecar:
            problems += observe(store, milvus, clients, "sidecar", "killed", store.sidecar.restart)
    missing, surplus = map(max, read_back(milvus, clients), (clients.missing, clients.surplus))
    outcome = f"{len(clients.inserts)} inserts: {missing} rows missing, {surplus} duplicated"
    print(f"  {outcome}", flush=True)
    return problems + [outcome] * bool(missing or surplus)


def run_part(name, options, directory):
    """Returns what is wrong."""
    part = PARTS[name]
    print(f"{name}: each member is silent for {options.silence} s", flush=True)

    def under(*faults):
        return run(part.setup, options, directory, lambda *both: lose_hosts(*both, faults, options.silence), part.proxy)

    if part.proxy:
        return under(*FAULTS)
    return [f"Milvus needs no sidecar when a member is {fault}: this proves nothing" for fault in FAULTS if not under(fault)]
