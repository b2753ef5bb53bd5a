"""Corruption of a stopped Milvus's keys and files, with what `quorate doctor` must report for each kind.

Some states only resemble corruption, and must give no finding.
"""
import os
import time
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field

from . import stored
from .objects import Directory
from .stored import number, with_message, with_numbers

HOUR = 3600
DAY = 24 * HOUR
# Milvus's IDs are far larger.
UNUSED_COLLECTION, UNUSED_ID = 7001, 7002
VECTOR_FIELD = 102


@dataclass
class Damage:
    name: str
    # For each check that must fail, a text that one of its examples must contain.
    expected: dict
    # New contents by key and by path; None deletes.
    keys: dict = field(default_factory=dict)
    files: dict = field(default_factory=dict)
    # Of the new files, in seconds.
    age: int = 0
    # The column of the storage table that must include the new files.
    counted_as: str = ""

    @contextmanager
    def planted(self, metadata, objects):
        with ExitStack() as undo:
            for place, changes in ((metadata, self.keys), (objects, self.files)):
                for name, content in changes.items():
                    undo.callback(place.write, name, place.read(name))
                    place.write(name, content)
            for path in self.files if self.age else ():
                os.utime(path, (time.time() - self.age,) * 2)
            yield


class Segment:
    """A copy of a segment's keys and files."""

    def __init__(self, metadata, objects, key):
        self.key, ids = key, key.removeprefix(stored.SEGMENTS)
        self.collection, self.partition, self.id = map(int, ids.split("/"))
        self.keys = {name: value for name, value in metadata.values().items() if f"/{ids}/" in f"{name}/"}
        paths = (path for path in objects.list(objects.root) if f"/{self.partition}/{self.id}/" in path)
        self.files = {path: objects.read(path) for path in paths}
        self.info = self.keys[key]

    def largest(self, directory):
        paths = [path for path in self.files if f"/{directory}/" in path]
        if not paths:
            raise RuntimeError(f"segment {self.id} has no file in {directory}")
        return max(paths, key=lambda path: len(self.files[path]))


def flushed_segments(metadata, objects, collection):
    infos = metadata.values(f"{stored.SEGMENTS}{collection}/")
    keys = (key for key, info in infos.items() if number(info, stored.SEGMENT_STATE) == stored.FLUSHED)
    return [Segment(metadata, objects, key) for key in keys]


def timestamp(seconds_ago):
    """A hybrid timestamp of Milvus."""
    return int((time.time() - seconds_ago) * 1000) << 18


def of_files(flushed, compacted):
    kinds = [
        ("binlog of a flush", flushed, "insert_log", "binlog-files"),
        ("binlog of a compaction", compacted, "insert_log", "binlog-files"),
        ("statslog", flushed, "stats_log", "binlog-files"),
        ("deltalog", flushed, "delta_log", "binlog-files"),
        ("index file", compacted, "index_files", "index-files"),
    ]
    for name, segment, directory, check in kinds:
        path = segment.largest(directory)
        content, expected = segment.files[path], {check: f"segment {segment.id}"}
        yield Damage(f"truncated {name}", expected, files={path: content[: len(content) // 2]})
        if segment is compacted:
            yield Damage(f"missing {name}", expected, files={path: None})


def of_unknown_files(objects, segment):
    path = f"{objects.root}/insert_log/{segment.collection}/{segment.partition}/{UNUSED_ID}/{VECTOR_FIELD}/1"
    unknown = {"files": {path: bytes(1000)}, "counted_as": "unknown_bytes"}
    yield Damage("new unknown file", {}, **unknown)
    # The age of an object in a bucket cannot be set.
    if isinstance(objects, Directory):
        yield Damage("old unknown file", {"unknown-files": str(segment.collection)}, age=9 * DAY, **unknown)


def of_segments(flushed, replaced):
    def moved(name):
        name = name.replace(f"/{flushed.collection}/", f"/{UNUSED_COLLECTION}/")
        return name.replace(f"/{flushed.partition}/{flushed.id}", f"/{flushed.partition}/{UNUSED_ID}")

    keys = {moved(key): value for key, value in flushed.keys.items() if not key.startswith(stored.BUILDS)}
    ids = {stored.SEGMENT_ID: UNUSED_ID, stored.SEGMENT_COLLECTION: UNUSED_COLLECTION}
    keys[moved(flushed.key)] = with_numbers(flushed.info, ids)
    files = {moved(path): content for path, content in flushed.files.items() if "/index_files/" not in path}
    yield Damage("segment without a collection", {"segment-without-collection": f"segment {UNUSED_ID}"}, keys, files)

    key = f"{stored.BINLOGS}{flushed.collection}/{flushed.partition}/{flushed.id}/{VECTOR_FIELD}"
    yield Damage("deleted binlog key", {"binlog-rows": f"segment {flushed.id}"}, {key: None})

    expected = {"compaction-input-live": f"segment {replaced.id}"}
    yield Damage("segment live beside its compaction output", expected, replaced.keys, replaced.files)

    # Garbage collection deletes a segment's files before its keys.
    keys = {**replaced.keys, replaced.key: with_numbers(replaced.info, {stored.SEGMENT_STATE: stored.DROPPED})}
    files = {**replaced.files, replaced.largest("insert_log"): None}
    yield Damage("dropped segment with a missing binlog", {}, keys, files, counted_as="dropped_bytes")


def of_catalog(metadata, collection):
    (index,) = metadata.values(f"{stored.INDEXES}{collection}/").values()
    ids = with_numbers(b"", {stored.INDEX_COLLECTION: UNUSED_COLLECTION, stored.INDEX_ID: UNUSED_ID})
    keys = {f"{stored.INDEXES}{UNUSED_COLLECTION}/{UNUSED_ID}": with_message(index, stored.INDEX_INFO, ids)}
    yield Damage("index without a collection", {"index-without-collection": f"collection {UNUSED_COLLECTION}"}, keys)

    checkpoints = metadata.values(stored.CHECKPOINTS).items()
    ((key, position),) = (each for each in checkpoints if f"_{collection}v" in each[0])
    channel = key.removeprefix(stored.CHECKPOINTS)
    other = channel.replace(str(collection), str(UNUSED_COLLECTION))
    keys = {stored.CHECKPOINTS + other: position}
    yield Damage("checkpoint without a collection", {"checkpoint-without-collection": other}, keys)
    keys = {key: with_numbers(position, {stored.POSITION_TIMESTAMP: timestamp(2 * HOUR)})}
    yield Damage("checkpoint far behind", {"checkpoint-behind": channel}, keys)

    key = metadata.collection_key(collection)
    dropping = with_numbers(metadata.read(key), {stored.COLLECTION_STATE: stored.DROPPING})
    for name, age, expected in [
        ("collection stuck in dropping", 2 * HOUR, {"stuck-drop": str(collection)}),
        ("collection that has just begun dropping", 0, {}),
    ]:
        yield Damage(name, expected, {key: dropping, f"{stored.HISTORY}{key}_ts{timestamp(age)}": dropping})

    orphans = [f"{kind}-without-collection" for kind in ("segment", "index", "checkpoint", "channel", "load")]
    yield Damage("deleted collection key", dict.fromkeys(["lost-key", *orphans], str(collection)), {key: None})


def of_finished_drops(metadata, dropped):
    """Healthy states that Milvus reaches too late for a test, at fixed intervals."""
    values = metadata.values().items()
    own = {key: value for key, value in values if any(str(collection) in key for collection in dropped)}
    root_keys = [key for key in own if key.startswith("root-coord/")]

    # RootCoord completes a drop after 20 minutes.
    tombstones = [*root_keys, *(f"{stored.HISTORY}{key}_ts{timestamp(0)}" for key in root_keys)]
    yield Damage("removed collections", {}, dict.fromkeys(tombstones, stored.TOMBSTONE))

    # A day later it deletes the tombstones with their history. The checkpoint of an empty collection stays.
    expired = [*root_keys, *(key for key, value in metadata.values("root-coord/").items() if value == stored.TOMBSTONE)]
    versions = tuple(f"{stored.HISTORY}{key}_ts" for key in expired)
    keys = dict.fromkeys([*expired, *(key for key, _ in values if key.startswith(versions))])
    keys[stored.CLOCK] = (time.time_ns() + 2 * DAY * 10**9).to_bytes(8, "big")
    for key, position in metadata.values(stored.CHECKPOINTS).items():
        if key not in own:
            keys[key] = with_numbers(position, {stored.POSITION_TIMESTAMP: timestamp(-2 * DAY)})
    yield Damage("removed collections, two days later", {}, keys)


def all_kinds(metadata, objects, replaced, dropped):
    """`replaced` is a segment as it was before its compaction; `dropped` has the IDs of dropped collections."""
    segments = flushed_segments(metadata, objects, replaced.collection)
    (compacted,) = (each for each in segments if number(each.info, stored.SEGMENT_IS_COMPACTION_OUTPUT))
    (flushed,) = (each for each in segments if each is not compacted)
    return [
        *of_files(flushed, compacted),
        *of_unknown_files(objects, flushed),
        *of_segments(flushed, replaced),
        *of_catalog(metadata, replaced.collection),
        *of_finished_drops(metadata, dropped),
    ]
