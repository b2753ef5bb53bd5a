"""What a user sees of a collection after Milvus has restarted with damaged metadata or files."""
import time
from collections import Counter

import grpc
from pymilvus import Collection, MilvusException, utility

from .doctor_load import DIMENSIONS, INDEX, create, id_of
from .reference import count, create_index, flush
from .rows import vectors
from .steps import PATIENCE

PARTITION = "extra"
# Milvus builds no index for a segment with fewer than 1,024 rows.
DEFAULT_ROWS, PARTITION_ROWS, BUFFERED_ROWS = range(1100), range(1100, 2200), range(2200, 2210)
DELETED = range(50)
# After the restart.
INSERTED_LATER, DELETED_LATER = range(3000, 3010), range(50, 60)
# Seconds for a step that is expected to fail.
REJECTION = 10

ALL_ROWS = "all rows are found"
NO_START = "Milvus exits at its start"
MISSING = "the collection is missing"
NOT_SERVED = "rows are not served until the collection is loaded again"
NO_READS = "the collection cannot be read"
NO_WRITES = "the collection cannot be written"
ROWS_LOST = "rows are lost"
EXTRA_ROWS = "deleted or duplicate rows are found"


def insert(rows, keys, partition=None, timeout=PATIENCE):
    rows.insert([list(keys), [{} for _ in keys], vectors(keys[0], len(keys), DIMENSIONS)], partition, timeout=timeout)


def create_subject(name):
    """A loaded collection with an indexed segment in each of two partitions, deletes, and a growing segment.

    Returns its ID.
    """
    rows = create(name)
    rows.create_partition(PARTITION, timeout=PATIENCE)
    insert(rows, DEFAULT_ROWS)
    insert(rows, PARTITION_ROWS, PARTITION)
    rows.delete(f"pk in {list(DELETED)}", timeout=PATIENCE)
    flush(rows)
    create_index(rows, *INDEX)
    rows.load(timeout=PATIENCE)
    insert(rows, BUFFERED_ROWS)
    count(rows, consistency_level="Strong")
    return id_of(rows)


def retried(step, seconds):
    """The result of `step(timeout)`, or None if it fails for so many seconds."""
    deadline = time.monotonic() + seconds
    while (left := deadline - time.monotonic()) > 0:
        try:
            return step(left)
        except (MilvusException, grpc.RpcError):
            time.sleep(1)
    return None


def read(rows, timeout):
    """Counts each primary key."""
    options = {"timeout": timeout, "consistency_level": "Strong"}
    rows.search(vectors(0, 1, DIMENSIONS).tolist(), "v", {"metric_type": "L2"}, 1, **options)
    return Counter(row["pk"] for row in rows.query("pk >= 0", output_fields=["meta", "v"], **options))


def reload_and_read(rows, timeout):
    rows.release(timeout=timeout)
    if not rows.has_index(index_name=INDEX[0], timeout=timeout):
        create_index(rows, *INDEX)
    rows.load(timeout=timeout)
    return read(rows, timeout)


def write(rows, timeout):
    rows.delete(f"pk in {list(DELETED_LATER)}", timeout=timeout)
    insert(rows, INSERTED_LATER, timeout=timeout)
    rows.flush(timeout=timeout)
    return True


def compared(found, expected):
    if found is None:
        return NO_READS
    if expected - found.keys():
        return ROWS_LOST
    return ALL_ROWS if found == Counter(expected) else EXTRA_ROWS


def effect_on(name, expected_effect):
    """Reads, writes and reloads a collection, because some damage shows only in one of these steps."""
    if not utility.has_collection(name, timeout=PATIENCE):
        return MISSING
    rows = Collection(name, timeout=PATIENCE)

    def attempt(step, *failing_effects):
        seconds = REJECTION if expected_effect in failing_effects else PATIENCE
        return retried(lambda timeout: step(rows, timeout), seconds)

    expected = {*DEFAULT_ROWS, *PARTITION_ROWS, *BUFFERED_ROWS} - {*DELETED}
    is_served = compared(attempt(read, NO_READS, NOT_SERVED), expected) == ALL_ROWS
    if (effect := compared(attempt(reload_and_read, NO_READS), expected)) != ALL_ROWS:
        return effect
    if not attempt(write):
        return NO_WRITES
    effect = compared(attempt(reload_and_read), (expected | {*INSERTED_LATER}) - {*DELETED_LATER})
    return NOT_SERVED if effect == ALL_ROWS and not is_served else effect
