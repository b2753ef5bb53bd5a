"""Uses a Milvus while processes under it are broken, and judges what its clients got."""
import time
from collections import namedtuple

from .faults import break_processes
from .keys import BATCH, HALF
from .writers import Writers

# Seconds in which all rows must be readable when the faults are over.
PATIENCE = 180
# Keys that are shown of those that are wrong.
SHOWN = 10

# `ended` has the roles of Milvus's processes that ended by themselves. `inserted` and `deleted` are acknowledged rows,
# `surplus` ones are there twice, or after their delete. `inserts` and `changes` are gaps: the longest time between two
# inserts or two changes of metadata, in seconds, of all and of those at each kind of fault.
Result = namedtuple("Result", "faults ended inserted deleted flushes compactions missing surplus inserts changes")


def use_while_failing(store, milvus, faults, seconds, everything):
    """With `everything`, clients also delete, flush and compact."""
    with Writers(everything) as writers:
        made = break_processes(faults, store, milvus, seconds)
    missing, surplus = read_back(milvus, writers)
    # What ended at last is found, too.
    milvus.keep_up(time.monotonic())
    keys = writers.keys
    return Result(
        len(made),
        milvus.ended,
        len(keys.inserted) * BATCH,
        len(keys.deleted) * HALF,
        writers.flushes,
        writers.compactions,
        max(missing, writers.missing),
        max(surplus, writers.surplus),
        longest([writers.began, *writers.inserts, writers.stopped], faults, made),
        longest([writers.began, *writers.changes, writers.stopped], faults, made),
    )


def longest(times, faults, made):
    """The longest gaps: of all, and by kind of fault."""
    gaps = dict.fromkeys(["longest gap", *(fault.name for fault in faults)], 0)
    for before, after in zip(times, times[1:]):
        # A gap belongs to the first fault that began in it, or else to the last one before it.
        inside = [name for began, name in made if before < began < after][:1]
        earlier = [name for began, name in made if began <= before][-1:]
        for name in ["longest gap", *(inside or earlier)]:
            gaps[name] = max(gaps[name], after - before)
    return gaps


def read_back(milvus, writers):
    """The most missing rows, and the most that should not be there, read from memory and from the disk."""
    found = []
    deadline = time.monotonic() + PATIENCE
    for read in (writers.read, writers.read_again):
        while True:
            try:
                found.append(judge(*read()))
                break
            except Exception as error:
                if time.monotonic() > deadline:
                    print(f"no row can be read: {error}")
                    return len(writers.keys.inserted) * BATCH, 0
                milvus.keep_up(time.monotonic() + 1)
    return [max(numbers) for numbers in zip(*found)]


def judge(missing, back, doubled):
    for what, keys in [("missing", missing), ("back after their delete", back)]:
        if keys:
            print(f"{len(keys)} rows are {what}, such as {sorted(keys)[:SHOWN]}", flush=True)
    return len(missing), len(back) + doubled
