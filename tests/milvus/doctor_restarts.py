"""A restart confirms the doctor's severities: damage is critical unless Milvus then serves exactly the right rows."""
import glob
import re
import shutil
from collections import namedtuple
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from . import stored
from .doctor import CRITICAL, WARNING, Doctor
from .doctor_damage import VECTOR_FIELD, Damage
from .doctor_effects import ALL_ROWS, EXTRA_ROWS, MISSING, NO_READS, NO_START, NOT_SERVED, ROWS_LOST
from .doctor_effects import create_subject, effect_on
from .stored import HISTORY, Metadata

# No message, and no number of eight bytes.
GARBAGE = b"\xff" * 4
JSON_FIELD = 101
# Collections that are created at a time.
CREATORS = 8

# `place` is the prefix of a collection's keys, or one of its directories in the object store. The first key or file
# there whose name matches `pattern` gets `content`; None deletes it.
Case = namedtuple("Case", "name effect place pattern content", defaults=["", None])

# Each damages another collection, so they share one restart. RootCoord's keys are damaged in their history, which is
# what Milvus 2.3.5 reads. Later releases read the keys themselves.
SHARED = [
    Case("deleted segment", ROWS_LOST, stored.SEGMENTS),
    Case("deleted binlog key", NO_READS, stored.BINLOGS, f"/{VECTOR_FIELD}$"),
    Case("deleted deltalog key", EXTRA_ROWS, stored.DELTALOGS),
    Case("deleted statslog key", EXTRA_ROWS, stored.STATSLOGS),
    Case("deleted watch key", NO_READS, stored.WATCHES),
    Case("deleted history of a collection", MISSING, HISTORY + stored.COLLECTIONS),
    Case("corrupt history of a collection", MISSING, HISTORY + stored.COLLECTIONS, content=GARBAGE),
    Case("deleted history of a partition", ROWS_LOST, HISTORY + stored.PARTITIONS),
    Case("deleted binlog", NO_READS, "insert_log", f"/{JSON_FIELD}/"),
    Case("deleted index", NOT_SERVED, stored.INDEXES),
    Case("deleted replica", NOT_SERVED, stored.REPLICAS),
    Case("deleted load state of a collection", ALL_ROWS, stored.LOADS),
    Case("deleted checkpoint", ALL_ROWS, stored.CHECKPOINTS),
    Case("deleted index of a segment", ALL_ROWS, stored.BUILDS),
    Case("deleted removal mark of a channel", ALL_ROWS, stored.REMOVALS),
]
# Each needs a restart of its own.
FATAL = [
    Case("corrupt watch key", NO_START, stored.WATCHES, content=GARBAGE),
    Case("corrupt replica", NO_START, stored.REPLICAS, content=GARBAGE),
    Case("corrupt history of a field", NO_START, HISTORY + stored.FIELDS, content=GARBAGE),
]


class SavedState:
    """Kills Milvus, and keeps a copy of its keys, files and message queue."""

    def __init__(self, milvus, metadata):
        self.milvus, self.metadata = milvus, metadata
        self.stop()
        self.keys = metadata.values(stored.EVERYTHING)
        self.directories = [milvus.objects.root, *glob.glob(milvus.settings["rocksmq.path"] + "*")]
        for directory in self.directories:
            shutil.copytree(directory, directory + ".saved")

    def stop(self):
        self.milvus.kill()
        self.metadata.end_sessions()

    def restore(self):
        self.stop()
        current = self.metadata.values(stored.EVERYTHING)
        for key in current.keys() | self.keys.keys():
            if current.get(key) != self.keys.get(key):
                self.metadata.write(key, self.keys.get(key))
        for directory in self.directories:
            shutil.rmtree(directory)
            shutil.copytree(directory + ".saved", directory)

    def damage(self, case, collection):
        objects = self.milvus.objects
        keys = [key for key in self.keys if key.startswith(case.place) and str(collection) in key]
        names = keys or objects.list(f"{objects.root}/{case.place}/{collection}")
        change = {min(name for name in names if re.search(case.pattern, name)): case.content}
        return Damage(case.name, {}, keys=change) if keys else Damage(case.name, {}, files=change)


def effects(milvus, cases):
    """Starts Milvus, and returns the effect on each collection. `cases` and the result are by collection name."""
    try:
        milvus.start()
    except RuntimeError:
        if not milvus.processes[0].has_ended():
            raise
        return dict.fromkeys(cases, NO_START)
    # The harmless cases take long enough for Milvus to recover whatever it can, before a failure counts.
    harmless = [name for name, case in cases.items() if case.effect == ALL_ROWS]
    found = {}
    with ThreadPoolExecutor(len(cases)) as pool:
        for names in (harmless, cases.keys() - harmless):
            found.update(zip(names, pool.map(lambda name: effect_on(name, cases[name].effect), names)))
    return found


def misjudged(case, effect, report):
    print(f"{case.name}: {report.severity or 'no finding'}; {effect}", flush=True)
    if effect != case.effect:
        yield f"{case.name}: expected that {case.effect}, but {effect}"
    elif report.has_failed or report.severity not in ([WARNING, None] if effect == ALL_ROWS else [CRITICAL]):
        yield f"{case.name}: {effect}, but the doctor has {report}"


def confirm(doctor, saved, collections, cases):
    """Yields the problems with cases that share a restart. `collections` has the IDs by name."""
    milvus, metadata = saved.milvus, saved.metadata
    cases = dict(zip(collections, cases))
    damages = {name: saved.damage(case, collections[name]) for name, case in cases.items()}
    reports = {}
    for name, damage in damages.items():
        with damage.planted(metadata, milvus.objects):
            reports[name] = doctor.run()
    with ExitStack() as planted:
        for damage in damages.values():
            planted.enter_context(damage.planted(metadata, milvus.objects))
        found = effects(milvus, cases)
    saved.restore()
    for name, case in cases.items():
        yield from misjudged(case, found[name], reports[name])


def confirm_severities(binary, store, milvus):
    """Returns the problems."""
    doctor = Doctor(binary, store, milvus.objects, [f"--object-store={milvus.objects.url}"])
    names = [f"subject_{number}" for number in range(len(SHARED))]
    with ThreadPoolExecutor(CREATORS) as pool:
        collections = dict(zip(names, pool.map(create_subject, names)))
    saved = SavedState(milvus, Metadata(store))
    # The fatal cases come first, so the shared restart shows that they were undone.
    restarts = [*([case] for case in FATAL), SHARED]
    return [problem for cases in restarts for problem in confirm(doctor, saved, collections, cases)]
