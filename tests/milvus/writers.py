"""Clients that use a Milvus without a pause, and note what was acknowledged and when."""
import threading
import time

import numpy as np
from pymilvus import Collection, CollectionSchema, DataType, FieldSchema, utility

from .client import ask, must
from .keys import BATCH, Keys, half

DIMENSIONS = 8
# Seconds between two inserts. With less, the mock Kafka forgets rows before another data node has read them.
PAUSE = 0.04
# Rows that are read back at a time.
PAGE = 5000
# Seconds until a client gives up on an insert, a delete or a count, and goes on with the next.
DATA_TIMEOUT = 3.0
# The same for a change of metadata. It is longer than any fault, so that only the servers' timeouts count.
METADATA_TIMEOUT = 30.0
# The same for a flush or a compaction, which may wait until another data node has the channel of one that was killed.
WORK_TIMEOUT = 60.0
ALIAS = "renamed"


def collection(name):
    fields = [
        FieldSchema("pk", DataType.INT64, is_primary=True),
        FieldSchema("v", DataType.FLOAT_VECTOR, dim=DIMENSIONS),
    ]
    return Collection(name, CollectionSchema(fields), shards_num=2, consistency_level="Strong")


class Writers:
    """One inserts rows, one counts them, one changes metadata. With `everything`, others delete, flush and compact."""

    def __init__(self, everything, deletes=True, changes=True):
        self.rows = collection("rows")
        self.rows.create_index("v", {"index_type": "FLAT", "metric_type": "L2", "params": {}})
        self.rows.load()
        # An alias moves to and fro between these.
        self.names = [collection(name).name for name in ("one", "other")]
        utility.create_alias(self.names[0], ALIAS)
        self.keys = Keys()
        # The most rows by which a count was too low, and too high.
        self.missing = self.surplus = 0
        # Times of inserts, and of changes of metadata.
        self.inserts, self.changes = [], []
        # Failed requests, each with the name of its method.
        self.errors = []
        self.flushes = self.compactions = 0
        self.ended = threading.Event()
        works = [self.insert, self.count] + [self.change] * changes
        if everything:
            works += [self.flush, self.compact] + [self.delete] * deletes
        self.threads = [threading.Thread(target=self.repeat, args=(work,), daemon=True) for work in works]

    def __enter__(self):
        self.began = time.monotonic()
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopped = time.monotonic()
        self.ended.set()
        for thread in self.threads:
            thread.join(WORK_TIMEOUT)

    def repeat(self, work):
        while not self.ended.is_set():
            try:
                work()
            except Exception as error:
                self.errors.append((work.__name__, str(error)))
                # What is not acknowledged may have failed.
                self.ended.wait(0.02)

    def insert(self):
        first = self.keys.to_insert()
        vectors = np.full((BATCH, DIMENSIONS), 0.5, dtype=np.float32)
        # No retries by the library: Milvus would store the rows twice.
        self.rows.insert([list(range(first, first + BATCH)), vectors], timeout=DATA_TIMEOUT, retry_times=0)
        self.keys.inserted.append(first)
        self.inserts.append(time.monotonic())
        self.ended.wait(PAUSE)

    def delete(self):
        first = self.keys.to_delete()
        if first is None:
            return
        self.rows.delete(f"pk in {list(half(first))}", timeout=DATA_TIMEOUT, retry_times=0)
        self.keys.deleted.add(first)
        self.ended.wait(2 * PAUSE)

    def count(self):
        missing, surplus = self.keys.miscounted(lambda: self.counted(DATA_TIMEOUT))
        self.missing, self.surplus = max(self.missing, missing), max(self.surplus, surplus)
        self.ended.wait(0.2)

    def counted(self, timeout):
        return self.rows.query("", output_fields=["count(*)"], timeout=timeout)[0]["count(*)"]

    def change(self):
        name = self.names[(len(self.changes) + 1) % 2]
        must(ask("AlterAlias", METADATA_TIMEOUT, collection_name=name, alias=ALIAS))
        self.changes.append(time.monotonic())

    def flush(self):
        self.rows.flush(timeout=WORK_TIMEOUT, retry_times=0)
        self.flushes += 1
        self.ended.wait(1)

    def compact(self):
        self.rows.compact(timeout=METADATA_TIMEOUT)
        deadline = time.monotonic() + WORK_TIMEOUT
        while time.monotonic() < deadline and not self.ended.wait(1):
            if self.rows.get_compaction_state(timeout=METADATA_TIMEOUT).state.name == "Completed":
                self.compactions += 1
                self.ended.wait(4)
                return

    def read(self):
        """Keys that are missing, keys that are back after their delete, and how many rows are there once more."""
        found = set()
        for first in range(0, self.keys.next, PAGE):
            page = self.rows.query(f"pk >= {first} and pk < {first + PAGE}", output_fields=["pk"], timeout=60.0)
            found.update(row["pk"] for row in page)
        return *self.keys.judge(found), self.counted(60.0) - len(found)

    def read_again(self):
        """The same after everything was written out, and loaded from there."""
        self.rows.flush(timeout=60)
        self.rows.release(timeout=60)
        self.rows.load(timeout=60)
        return self.read()
