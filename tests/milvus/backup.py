"""A backup as milvus-backup makes it has the deletes that were saved during a compaction.

That tool copies the directories of each live segment, and imports them with the option `backup`.
"""
import os
from concurrent.futures import ThreadPoolExecutor

from pymilvus import BulkInsertState, Collection, CollectionSchema, DataType, utility

from . import datacoord
from .client import ask, must
from ..stores.polling import until
from .reference import compact, count, create_index, field, flush, indexed, stored_segments
from .rows import vectors
from .steps import PATIENCE
from .takeover import FLUSHED, SESSION

ROWS, DELETED, DIMENSIONS = 60000, 500, 128
# The deletes may be saved before or after the compaction. Then another collection is tried.
ATTEMPTS = 5


def collection(name):
    fields = [field("pk", DataType.INT64, is_primary=True), field("v", DataType.FLOAT_VECTOR, dim=DIMENSIONS)]
    return Collection(name, CollectionSchema(fields), shards_num=1, consistency_level="Strong")


def delete_during_compaction(rows):
    for first in (0, ROWS // 2):
        rows.insert([list(range(first, first + ROWS // 2)), vectors(first, ROWS // 2, DIMENSIONS)], timeout=PATIENCE)
        flush(rows)
    create_index(rows, "vi", "FLAT", {})
    with ThreadPoolExecutor() as pool:
        compaction = pool.submit(compact, rows)
        rows.delete(f"pk in {list(range(DELETED))}", timeout=PATIENCE)
        flush(rows)
        compaction.result()
    indexed(rows, "vi")


def live_segments(rows):
    return [each for each in stored_segments(rows) if each.state == FLUSHED]


def has_inherited_deltalogs(store, rows):
    """Whether a live segment has a deltalog that was saved for another one."""
    segments = [each.segmentID for each in live_segments(rows)]
    logs, _ = datacoord.files(store.read(SESSION)["Address"], rows.describe()["collection_id"], segments)
    return any("/delta_log/" in path and int(path.split("/")[-2]) not in segments for path in logs)


def back_up(objects, rows):
    """Returns the directories with the copies of its insert binlogs and of its deltalogs."""
    copies = [f"{objects.root}/backup/{kind}" for kind in ("insert_log", "delta_log")]
    for segment in live_segments(rows):
        for copy in copies:
            partition = f"{objects.root}/{os.path.basename(copy)}/{segment.collectionID}/{segment.partitionID}"
            for path in objects.list(f"{partition}/{segment.segmentID}"):
                objects.copy(path, copy + path.removeprefix(partition))
    return [f"{copy}/" for copy in copies]


def restore(rows, directories):
    options = [{"key": "backup", "value": "true"}]
    target = {"collection_name": rows.name, "partition_name": "_default"}
    response = ask("Import", PATIENCE, files=directories, options=options, **target)
    must(response.status)

    def is_complete():
        task = utility.get_bulk_insert_state(response.tasks[0], timeout=PATIENCE)
        if task.state == BulkInsertState.ImportFailed:
            raise RuntimeError(f"the import failed: {task.failed_reason}")
        return task.state == BulkInsertState.ImportCompleted

    until(is_complete)
    create_index(rows, "vi", "FLAT", {})
    rows.load(timeout=PATIENCE)


def back_up_and_restore(store, milvus):
    """Returns what is wrong."""
    for attempt in range(ATTEMPTS):
        rows = collection(f"original{attempt}")
        delete_during_compaction(rows)
        if has_inherited_deltalogs(store, rows):
            break
    else:
        return ["no deletes were saved during a compaction: this proves nothing"]
    restored = collection("restored")
    restore(restored, back_up(milvus.objects, rows))
    found, returned = count(restored), count(restored, f"pk < {DELETED}")
    outcome = f"the restored collection has {found} rows, and {returned} of the {DELETED} deleted ones"
    print(outcome, flush=True)
    return [] if (found, returned) == (ROWS - DELETED, 0) else [outcome]
