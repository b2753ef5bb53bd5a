"""A Milvus that is in use moves from its own DataCoord to Quorate and back, as docs/milvus.md tells operators."""
import os
import time

import numpy as np
from pymilvus import Collection, CollectionSchema, DataType

from . import datacoord
from ..stores.polling import until
from .reference import compact, count, create_index, field, flush, search, stored_segments
from .rows import TAGS, Rows, vectors
from .server import STANDALONE
from .setups import FOLLOW
from .steps import PATIENCE

# Each has one segment for each shard. With fewer rows Milvus builds no real index.
PARTITIONS = ["_default", *(f"p{number:02}" for number in range(1, 25))]
SHARDS = 2
ROWS = 3000
# In this many partitions most rows are deleted, so that a compaction is due. In the others the deletes stay.
DRAINED = 5
SEGMENTS = len(PARTITIONS) * SHARDS
DELETED = 20000
DIMENSIONS = 8
# Clusters in each vector index. A search looks at all of them, so that it is exact.
CLUSTERS = 16
# Rows that are read at a time.
PAGE = 10000
# Values of `SegmentState`.
FLUSHED = 4
SESSION = "by-dev/meta/session/datacoord"


def collection(name):
    fields = [
        field("pk", DataType.INT64, is_primary=True),
        field("tag", DataType.VARCHAR, max_length=32),
        field("num", DataType.INT32),
        field("v", DataType.FLOAT_VECTOR, dim=DIMENSIONS),
    ]
    return Collection(name, CollectionSchema(fields), shards_num=SHARDS, consistency_level="Strong")


class User:
    """Fills a collection, uses it, and knows what must be in it."""

    def __init__(self, store, milvus):
        self.store, self.milvus = store, milvus
        self.began = time.monotonic()
        self.rows = collection("moved")
        self.stored = Rows()
        # The first key that no row had.
        self.next = 0
        self.queries = vectors(9, 8, DIMENSIONS)
        # All files of segments that were seen.
        self.files = set()
        self.problems = []

    def tell(self, text):
        print(f"{time.monotonic() - self.began:4.0f} s  {text}", flush=True)

    def insert(self, partition, number):
        """Returns the new keys."""
        keys = np.arange(self.next, self.next + number)
        self.next += number
        new = {
            "pk": keys,
            "tag": [TAGS[key % len(TAGS)] for key in keys],
            "num": (keys * 7 % 1000).astype(np.int32),
            "v": vectors(self.next, number, DIMENSIONS),
        }
        columns = [new["pk"].tolist(), new["tag"], new["num"].tolist(), new["v"]]
        self.rows.insert(columns, partition_name=partition, timeout=PATIENCE)
        self.stored.put(new)
        return keys.tolist()

    def delete(self, keys):
        self.rows.delete(f"pk in {keys}", timeout=PATIENCE)
        gone = set(keys)
        self.stored.delete(lambda key, _: key in gone)
        return len(keys)

    def fill(self):
        """Leaves segments with and without deletes, compacted and dropped ones, and three indexes."""
        for name in [*PARTITIONS[1:], "dropped"]:
            self.rows.create_partition(name, timeout=PATIENCE)
        keys = [self.insert(name, ROWS) for name in PARTITIONS]
        self.rows.insert([[-1], ["red"], [1], vectors(1, 1, DIMENSIONS)], partition_name="dropped", timeout=PATIENCE)
        other = collection("dropped")
        other.insert([[1], ["red"], [1], vectors(1, 1, DIMENSIONS)], timeout=PATIENCE)
        flush(other)
        other.drop(timeout=PATIENCE)
        flush(self.rows)
        self.rows.drop_partition("dropped", timeout=PATIENCE)
        self.tell(f"{self.next} rows are flushed")
        create_index(self.rows, "vi", "IVF_FLAT", {"nlist": CLUSTERS})
        create_index(self.rows, "ni", "", {}, "num")
        create_index(self.rows, "ti", "", {}, "tag")
        self.tell("three indexes are built")
        share = DELETED // 2 // DRAINED
        deleted = sum(self.delete(some[:share]) for some in keys[:DRAINED])
        flush(self.rows)
        if not compact(self.rows)["plans"]:
            self.problems.append("nothing was compacted: this proves nothing")
        self.tell("segments are compacted")
        share = DELETED // 2 // (len(PARTITIONS) - DRAINED)
        deleted += sum(self.delete(some[:share]) for some in keys[DRAINED:])
        flush(self.rows)
        self.rows.load(timeout=PATIENCE)
        self.check(f"{deleted} rows are deleted")
        if deleted < DELETED or len(self.flushed()) < SEGMENTS:
            self.problems.append("there are too few segments or deletes: this proves nothing")

    def use(self, whose):
        """Inserts and deletes, searches in memory, flushes, compacts, and searches what is loaded from files."""
        for name in PARTITIONS[::5]:
            self.insert(name, 200)
        self.delete(list(self.stored.rows)[::50])
        self.check(f"rows are new and deleted, with {whose}")
        flush(self.rows)
        self.insert(PARTITIONS[0], 200)
        flush(self.rows)
        self.tell("segments are flushed")
        compact(self.rows)
        self.tell("segments are compacted")
        self.rows.release(timeout=PATIENCE)
        self.rows.load(timeout=PATIENCE)
        self.check(f"segments are flushed, compacted, and loaded again, with {whose}")
        self.check_files()

    def flushed(self):
        return [each.segmentID for each in stored_segments(self.rows) if each.state == FLUSHED]

    def check(self, when):
        """Compares what readers get with what must be there."""
        self.milvus.keep_up(time.monotonic())
        found = []
        for first in range(0, self.next, PAGE):
            page = self.rows.query(f"pk >= {first} and pk < {first + PAGE}", output_fields=["pk"], timeout=PATIENCE)
            found += [row["pk"] for row in page]
        missing, surplus = self.stored.rows.keys() - set(found), len(found) - len(self.stored)
        counted = count(self.rows)
        wrong = [name for name, is_right in self.searches() if not is_right]
        self.tell(f"{when}: {counted} rows")
        if missing or surplus or counted != len(self.stored) or wrong:
            self.problems.append(
                f"{when}: {len(missing)} rows are missing, such as {sorted(missing)[:5]}; {len(found)} are read and "
                f"{counted} counted of {len(self.stored)}; wrong searches: {', '.join(wrong) or 'none'}"
            )

    def searches(self):
        """Whether each kind of search finds the nearest rows."""
        for name, expression, suits in [
            ("among all rows", "", lambda key, row: True),
            ("with a filter", 'num < 300 and tag == "blue"', lambda _, row: row.num < 300 and row.tag == "blue"),
        ]:
            hits = search(self.rows, self.queries, 10, {"nprobe": CLUSTERS}, expr=expression)
            nearest = self.stored.nearest(self.queries, 10, suits)
            yield name, [set(each.ids) for each in hits] == [set(keys) for keys in nearest]

    def check_files(self):
        """Every file that a segment names must be there, and none that was there may be gone so soon."""
        address = self.store.read(SESSION)["Address"]
        logs, indexes = datacoord.files(address, self.rows.describe()["collection_id"], self.flushed())
        self.files.update(logs, indexes)
        lost = self.files - set(self.milvus.objects.list(self.milvus.objects.root))
        self.tell(f"{len(logs)} log files and {len(indexes)} files of indexes are named, and {len(lost)} are lost")
        if lost:
            self.problems.append(f"{len(lost)} files are lost, such as {sorted(lost)[:5]}")
        if not (logs and indexes):
            self.problems.append("no log files or no files of indexes are named: this proves nothing")


def move_and_return(store, milvus):
    """Returns what is wrong."""
    user = User(store, milvus)
    user.fill()
    user.check_files()
    take_over(store, milvus, user)
    user.use("Quorate")
    give_back(store, milvus, user)
    user.use("Milvus's own DataCoord")
    if milvus.ended:
        user.problems.append(f"these processes of Milvus ended: {', '.join(milvus.ended)}")
    return user.problems


def own_datacoord(milvus):
    """The process in which it is."""
    role = "standalone" if milvus.roles == STANDALONE else "datacoord"
    return milvus.processes[milvus.roles.index(role)]


def moved(answer):
    """What `quorate migrate milvus` says."""
    return "{segments} segments, {dropped_segments} dropped ones, {files} log files, {indexes} indexes".format(**answer)


def take_over(store, milvus, user):
    """The steps of "Take over a running Milvus"."""
    store.run("snapshot", "save", os.path.join(store.folder, "before.snapshot"))
    store.coordinate(milvus.objects.replica_settings())
    store.restart()
    until(lambda: "milvus" in store.alarms())
    user.tell("to take over: " + moved(store.run("migrate", "milvus", "--dry-run", "--check-files")))
    process = own_datacoord(milvus)
    if milvus.roles == STANDALONE:
        # With loaded collections it does not end on SIGTERM.
        process.kill()
    else:
        process.stop()
        user.check("the role datacoord is stopped")
    # Milvus does not end its session when it stops.
    until(lambda: not store.read(SESSION))
    user.tell("taken over: " + moved(store.run("migrate", "milvus")))
    milvus.change(FOLLOW)
    if milvus.roles == STANDALONE:
        process.start()
    milvus.until_it_answers()
    user.rows.load(timeout=PATIENCE)
    store.run("gc", "adopt")
    until(lambda: not store.alarms())
    user.check("taken over")
    user.check_files()


def give_back(store, milvus, user):
    """The steps of "Give it back"."""
    user.tell("given back: " + moved(store.run("migrate", "milvus", "--back")))
    if milvus.roles != STANDALONE:
        user.check("the role datacoord is not started yet")
        own_datacoord(milvus).start()
    store.configure(milvus.objects.replica_settings())
    milvus.until_it_answers()
    until(lambda: not store.alarms())
    user.check("given back")
    user.check_files()
