"""Deletes that a data node still buffers stay in effect when a query node loads a compaction's output."""
from concurrent.futures import ThreadPoolExecutor

from pymilvus import utility

from .backup import DIMENSIONS, collection, live_segments
from ..stores.polling import until
from .reference import compact, count, create_index, flush, indexed
from .rows import vectors
from .steps import PATIENCE

ROWS = 2000


def insert(rows, first):
    rows.insert([list(range(first, first + ROWS)), vectors(first, ROWS, DIMENSIONS)], timeout=PATIENCE)


def is_loaded(rows):
    """Whether the query nodes serve the live segments, and no others."""
    loaded = utility.get_query_segment_info(rows.name, timeout=PATIENCE)
    return {each.segmentID for each in loaded} == {each.segmentID for each in live_segments(rows)}


def delete_before_handoff(_store, _milvus):
    rows = collection("handoff")
    create_index(rows, "vi", "FLAT", {})
    rows.load(timeout=PATIENCE)
    insert(rows, 0)
    flush(rows)
    insert(rows, ROWS)
    # These deletes are for the first segment. They follow the flush request, so they stay in the data node's buffer,
    # but precede the end of the second segment.
    deleted = 0
    with ThreadPoolExecutor() as pool:
        flushing = pool.submit(flush, rows)
        while not flushing.done() and deleted < ROWS // 8:
            rows.delete(f"pk in [{deleted}]", timeout=PATIENCE)
            deleted += 1
        flushing.result()
    indexed(rows, "vi")
    compact(rows)
    until(lambda: len(live_segments(rows)) == 1 and is_loaded(rows))
    back = count(rows) - (2 * ROWS - deleted)
    print(f"{deleted} rows were deleted during a flush; after a compaction, {back} of them are visible", flush=True)
    return [f"the count is off by {back} rows"] if back else []
