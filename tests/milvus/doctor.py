"""`quorate doctor` reports nothing while Milvus works, finds planted corruption, and changes nothing."""
import json
import os
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from . import stored
from .backup import live_segments
from .doctor_damage import Damage, all_kinds, flushed_segments
from .doctor_load import id_of, use
from ..stores.polling import until
from .steps import PATIENCE
from .stored import Metadata, number
from ..stores.stores import Etcd

# The exit code with findings.
ATTENTION = 4
CRITICAL, WARNING = "critical", "warning"
# These clusters have none. It does not change the exit code.
NO_BACKUP = "no-backup"
# Reported of a killed Milvus, but not of a snapshot.
NOT_RUNNING = "milvus-not-running"
# Fewer runs under load prove too little.
RUNS_MIN = 10
# Seconds between two runs, which leave the CPU to Milvus.
PAUSE = 0.2
STORAGE_COLUMNS = ["live_bytes", "dropped_bytes", "unknown_bytes", "not_checked_bytes"]


class Report:
    """The result of one run."""

    def __init__(self, process):
        self.code, self.errors = process.returncode, process.stderr.strip()
        self.has_failed = self.code not in (0, ATTENTION)
        report = {} if self.has_failed else json.loads(process.stdout)
        sections = [each for each in (report.get("cluster"), *report.get("milvus", [])) if each]
        self.findings = [each for section in sections for each in section["findings"] if each["check"] != NO_BACKUP]
        severities = {each["severity"] for each in self.findings if each["check"] != NOT_RUNNING}
        self.severity = next((each for each in (CRITICAL, WARNING) if each in severities), None)
        self.storage = [row for section in sections for row in section["storage"]]
        self.milvus = (report.get("milvus") or [{}])[0]

    def __str__(self):
        findings = {finding["check"]: finding["examples"] for finding in self.findings}
        return f"exit code {self.code}, findings {findings} {self.errors}".strip()

    def count(self, name):
        return int(self.milvus.get(name, 0))

    def bytes(self, *columns):
        return sum(int(row[column]) for row in self.storage for column in columns)

    def as_of_snapshot(self):
        """The Milvus section without what only a running store can tell."""
        findings = [each for each in self.milvus.get("findings", []) if each["check"] != NOT_RUNNING]
        return {**self.milvus, "findings": findings}

    def has_only(self, expected):
        """Whether exactly these checks failed, each with an example that contains the given text."""
        return (
            self.code == (ATTENTION if expected else 0)
            and sorted(finding["check"] for finding in self.findings) == sorted(expected)
            and all(any(expected[each["check"]] in text for text in each["examples"]) for each in self.findings)
        )


class Doctor:
    def __init__(self, binary, store, objects, options):
        self.command = [binary, "doctor", *options]
        if isinstance(store, Etcd):
            self.source = f"--from={','.join(store.endpoints)}"
        else:
            self.source = f"--endpoints={store.client_endpoints()}"
        # With --from no Quorate cluster is needed. If the command contacts one anyway, it is not on the default port.
        self.variables = {**os.environ, **objects.variables(), "QUORATE_ENDPOINTS": store.endpoints[0]}

    def run(self, source=None):
        command = [*self.command, source or self.source, "-o=json"]
        return Report(subprocess.run(command, env=self.variables, capture_output=True, text=True, timeout=PATIENCE))

    @contextmanager
    def repeating(self):
        """Runs in the background, and yields the growing list of reports."""
        reports, stop = [], threading.Event()

        def repeat():
            while not stop.wait(PAUSE):
                reports.append(self.run())

        with ThreadPoolExecutor() as pool:
            running = pool.submit(repeat)
            try:
                yield reports
            finally:
                stop.set()
            running.result()


def false_alarms(reports):
    alarms = [str(report) for report in reports if not report.has_only({})]
    print(f"{len(reports)} runs while Milvus worked: {len(alarms)} with a finding or an error", flush=True)
    for alarm in dict.fromkeys(alarms):
        yield f"{alarms.count(alarm)} runs on a healthy Milvus: {alarm}"
    if len(reports) < RUNS_MIN:
        yield f"only {len(reports)} runs: this proves nothing"


def is_collected(metadata, objects, collection):
    """Whether garbage collection has deleted the segments, indexes and binlogs of a dropped collection."""
    tables = (stored.SEGMENTS, stored.BINLOGS, stored.INDEXES, stored.BUILDS)
    has_keys = any(metadata.values(f"{table}{collection}/") for table in tables)
    return not has_keys and not objects.list(f"{objects.root}/insert_log/{collection}")


def undated_drops(metadata, collections):
    """The doctor dates a drop by the history key that RootCoord writes in the same transaction as the state."""
    for collection in collections:
        key = metadata.collection_key(collection)
        entry = metadata.entries(key)[key]
        if entry not in metadata.entries(f"{stored.HISTORY}{key}_ts").values():
            yield f"{key} has no history key of the same revision"
        if entry.value != stored.TOMBSTONE and number(entry.value, stored.COLLECTION_STATE) != stored.DROPPING:
            yield f"{key} is neither dropping nor removed"


def examine_under_load(doctor, metadata, objects):
    """Returns the problems, a copy of a segment that a compaction has replaced, and the IDs of dropped collections."""
    inputs = []
    with doctor.repeating() as reports:
        usage = use(lambda rows: inputs.extend(flushed_segments(metadata, objects, id_of(rows))))
        until(lambda: all(is_collected(metadata, objects, each) for each in usage.dropped), "garbage collection")
        until(lambda: not any(metadata.read(each.key) for each in inputs), "the removal of compacted segments")
    reports.append(doctor.run())
    problems = [*false_alarms(reports), *undated_drops(metadata, usage.dropped)]
    peaks = {name: max(each.count(name) for each in reports) for name in ("live_segments", "dropped_segments", "files")}
    peaks["dropped_bytes"] = max(report.bytes("dropped_bytes") for report in reports)
    print("at most " + ", ".join(f"{peak} {name.replace('_', ' ')}" for name, peak in peaks.items()), flush=True)
    problems += [f"no run saw {name}: this proves nothing" for name, peak in peaks.items() if not peak]
    return problems, inputs[0], usage.dropped


def misjudged(damage, report, besides=()):
    """`besides` are checks that must fail regardless of the damage."""
    is_right = report.has_only({**damage.expected, **dict.fromkeys(besides, "")})
    print(f"{damage.name}: {', '.join(damage.expected) or 'no finding'}: {'ok' if is_right else 'WRONG'}", flush=True)
    if not is_right:
        yield f"{damage.name}: expected {damage.expected}, got {report}"


def examine_stopped(doctor, metadata, objects, damage):
    """Yields the problems with one kind of damage, which has been planted."""
    revision, listing = metadata.revision(), objects.listing()
    report = doctor.run()
    yield from misjudged(damage, report, [NOT_RUNNING])
    if (revision, listing) != (metadata.revision(), objects.listing()):
        yield f"{damage.name}: keys or files changed during the run"
    counted, listed = report.bytes(*STORAGE_COLUMNS), sum(size for size, _ in listing.values())
    if counted != listed:
        yield f"{damage.name}: the report has {counted} bytes, the object store {listed}"
    planted = sum(len(content) for content in damage.files.values() if content)
    if damage.counted_as and report.bytes(damage.counted_as) < planted:
        yield f"{damage.name}: {damage.counted_as} does not include the {planted} new bytes: {report.storage}"
    if isinstance(metadata.store, Etcd):
        snapshot = os.path.join(metadata.store.folder, "snapshot.db")
        metadata.save_snapshot(snapshot)
        from_file = doctor.run(f"--from-file={snapshot}")
        if not from_file.has_only(damage.expected) or from_file.milvus != report.as_of_snapshot():
            yield f"{damage.name}: the snapshot gives {from_file} {from_file.milvus}, but etcd {report.milvus}"


def examine_milvus(binary, store, milvus):
    """With Milvus's own DataCoord. Returns the problems."""
    objects, metadata = milvus.objects, Metadata(store)
    doctor = Doctor(binary, store, objects, [f"--object-store={objects.url}"])
    problems, replaced, dropped = examine_under_load(doctor, metadata, objects)
    # It would overwrite or collect the damage.
    for process in milvus.processes:
        process.kill()
    metadata.end_sessions()
    for damage in [*all_kinds(metadata, objects, replaced, dropped), Damage("all damage undone", {})]:
        with damage.planted(metadata, objects):
            problems += examine_stopped(doctor, metadata, objects, damage)
    return problems


def is_only_owner(collection, report):
    """Whether no other collection has files in the metadata. Unknown files stay until the scan for orphans."""
    owners = {int(row["id"]) for row in report.storage if row["live_bytes"] or row["dropped_bytes"]}
    return owners == {collection}


def examine_datacoord(binary, store, milvus):
    """With Quorate as the DataCoord. Returns the problems."""
    objects = milvus.objects
    doctor = Doctor(binary, store, objects, [])
    with doctor.repeating() as reports:
        kept = use().kept
        until(lambda: is_only_owner(id_of(kept), doctor.run()), "garbage collection")
    problems = list(false_alarms(reports))
    if not any(report.bytes("live_bytes") and report.bytes("dropped_bytes") for report in reports):
        problems.append("no run saw live and dropped files: this proves nothing")
    segment = max(live_segments(kept), key=lambda each: each.segmentID)
    paths = objects.list(f"{objects.root}/insert_log/{segment.collectionID}/{segment.partitionID}/{segment.segmentID}")
    path, content = max(((path, objects.read(path)) for path in paths), key=lambda file: len(file[1]))
    expected = {"segment-files": f"segment {segment.segmentID}"}
    metadata, collection = Metadata(store), segment.collectionID
    orphaned = dict.fromkeys(["lost-key", "segment-without-collection", "load-without-collection"], str(collection))
    for damage in [
        Damage("deleted collection key", orphaned, {metadata.collection_key(collection): None}),
        Damage("missing binlog", expected, files={path: None}),
        Damage("truncated binlog", expected, files={path: content[: len(content) // 2]}),
        Damage("all damage undone", {}),
    ]:
        with damage.planted(metadata, objects):
            problems += misjudged(damage, doctor.run())
    return problems
