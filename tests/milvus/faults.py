"""Breaks processes again and again, while a Milvus is in use."""
import time
from collections import namedtuple

from ..stores.processes import Process

# Begins at a second of each minute, hits the process that `victim` finds, and is undone after `lasts` seconds.
Fault = namedtuple("Fault", "name second lasts victim make undo")


def leader(store, _):
    return store.leader()


def data_node(_, milvus):
    return next(milvus.data_nodes)


def active_datacoord(store, milvus):
    """The one whose address Milvus's other parts find."""
    address = store.read("by-dev/meta/session/datacoord")["Address"]
    return milvus.at[int(address.rpartition(":")[2])]


def leave(_):
    """Does not undo anything."""


def of_leader(frozen):
    """A fault of the store's leader every 20 s. Once a minute it is frozen, for so many seconds."""
    return [
        Fault("killed", 10, 5, leader, Process.kill, Process.start),
        Fault("frozen", 30, frozen, leader, Process.freeze, Process.thaw),
        Fault("restarted", 50, 0, leader, Process.stop, Process.start),
    ]


# The leader changes before anybody can miss the data node.
OF_DATA_NODE = Fault("data node killed", 43, 5, data_node, Process.kill, Process.start)
# The standby takes over. A process that came back at the same address would be asked in its place.
OF_DATACOORD = Fault("killed", 10, 0, active_datacoord, Process.kill, leave)


def break_processes(faults, store, milvus, seconds):
    """Says when each fault began, as pairs of time and name."""
    start = time.monotonic()
    made = []
    minutes = range(0, int(seconds) + 1, 60)
    planned = sorted((minute + fault.second, fault) for minute in minutes for fault in faults)
    for second, fault in planned:
        if second >= seconds:
            break
        milvus.keep_up(start + second)
        victim = fault.victim(store, milvus)
        made.append((time.monotonic(), fault.name))
        fault.make(victim)
        milvus.keep_up(time.monotonic() + fault.lasts)
        fault.undo(victim)
    milvus.keep_up(start + seconds)
    return made
