"""Breaks the members of a store, and measures how long no client's change is acknowledged."""
import time
from collections import namedtuple

# Seconds without a fault before each one.
CALM = 3
# Seconds between two restarts. After a refused connection, etcd's client waits up to 2 s.
BETWEEN = 3
# Seconds in which every client must go on after a fault.
PATIENCE = 60
# Seconds for which the leader is frozen or disconnected.
SILENT = 8

Fault = namedtuple("Fault", "name make")


def kill(store):
    leader = store.leader()
    leader.kill()
    time.sleep(4)
    leader.start()


def freeze(store):
    with store.frozen(store.leader()):
        time.sleep(SILENT)


def disconnect(store):
    with store.disconnected(store.leader()):
        time.sleep(SILENT)


def restart(store):
    for member in store.members:
        member.stop()
        member.start()
        store.until_writable()
        time.sleep(BETWEEN)


FAULTS = [
    Fault("leader killed", kill),
    Fault("leader frozen", freeze),
    Fault("leader disconnected", disconnect),
    Fault("each member restarted", restart),
]


def gap(times, begin, end):
    """The longest time between two of these, or between one and an end."""
    marks = [begin, *(each for each in sorted(times) if begin < each < end), end]
    return max(after - before for before, after in zip(marks, marks[1:]))


def measure(fault, system):
    """The longest gap in the calm before the fault, and that from the fault on."""
    start = time.monotonic()
    time.sleep(CALM)
    begin = time.monotonic()
    fault.make(system.store)
    system.store.until_writable()
    over = time.monotonic()
    while min(writer.last for writer in system.writers) < over:
        if time.monotonic() > over + PATIENCE:
            system.tell(f"a client got no change acknowledged for {PATIENCE} s after a fault ({fault.name})")
            break
        time.sleep(0.1)
    return gap(system.times, start, begin), gap(system.times, begin, time.monotonic())
