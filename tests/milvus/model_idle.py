"""What must hold for segments and files once the background loops are idle. Both DataCoords get the same RPCs."""
from collections import defaultdict, namedtuple

import grpc
from pymilvus.grpc_gen.common_pb2 import SegmentState

from .client import ask, must
from .datacoord import INDEX_FILES, LOGS, call, inside, varint
from .model_client import ROW_BYTES, TIMEOUT
from .model_settings import SEGMENT_MEGABYTES
from .stored import number
from .takeover import SESSION

CAPACITY = (SEGMENT_MEGABYTES << 20) // ROW_BYTES
# Quorate also bounds merges by the size in memory that data nodes report, which includes 16 bytes per string.
MERGE_CAPACITY = (SEGMENT_MEGABYTES << 20) // (ROW_BYTES + 16)
# The defaults of `expansionRate`, `smallProportion` and `minSegmentNumRowsToEnableIndex`, in rows.
LARGEST, SMALL, INDEXED = 1.25 * CAPACITY, MERGE_CAPACITY // 2, 1024
LIVE = [SegmentState.Growing, SegmentState.Sealed, SegmentState.Flushing, SegmentState.Flushed]
ALL_PARTITIONS = (1 << 64) - 1
# Names the cluster that owns the bucket.
OWNER_FILE = "quorate_cluster.json"

# `index_files` is None without a finished build.
Segment = namedtuple("Segment", "id partition channel rows state logs index_files")


def live_segments(channel, collection):
    request = b"\x10" + varint(collection) + b"\x18" + varint(ALL_PARTITIONS)
    request += b"".join(b"\x20" + varint(state) for state in LIVE)
    packed = b"".join(inside(call(channel, "GetSegmentsByStates", request), 2))
    if not packed:
        return
    ids = b"\x12" + varint(len(packed)) + packed
    *builds, files = INDEX_FILES[0]
    indexes = inside(call(channel, "GetIndexInfos", b"\x08" + varint(collection) + ids), *builds)
    index_files = {number(build, 1): [path.decode() for path in inside(build, files)] for build in indexes}
    for info in inside(call(channel, "GetSegmentInfo", ids), 2):
        logs = [path.decode() for _, *place in LOGS for path in inside(info, *place)]
        segment, partition, rows, state = (number(info, field) for field in (1, 3, 5, 6))
        yield Segment(segment, partition, next(inside(info, 4)), rows, state, logs, index_files.get(segment))


def all_segments(run):
    with grpc.insecure_channel(run.store.read(SESSION)["Address"]) as channel:
        return {model: list(live_segments(channel, model.id)) for model in run.models.values()}


def unflushed(run):
    return [
        f"{model.name}: segment {each.id} with {each.rows} rows stays {SegmentState.Name(each.state)}"
        for model, segments in all_segments(run).items()
        for each in segments
        if each.state != SegmentState.Flushed
    ]


def segment_problems(model, segments):
    partitions = ask("ShowPartitions", TIMEOUT, collection_name=model.name)
    must(partitions.status)
    for each in segments:
        name = f"{model.name}: segment {each.id} with {each.rows} rows"
        if each.rows > LARGEST:
            yield f"{name} has {each.rows / CAPACITY:.2f} times the maximum size"
        if each.index_files is None or (each.rows >= INDEXED and not each.index_files):
            yield f"{name} stays unindexed"
        if each.partition not in partitions.partitionIDs:
            yield f"{name} outlives its partition"
        if model.expires():
            yield f"{name} outlives the TTL"


def unmerged(model, segments):
    """Milvus adds the smallest segments to the largest small one, and merges them if at least three fit."""
    groups = defaultdict(list)
    for each in segments:
        if each.rows < SMALL:
            groups[each.partition, each.channel].append(each.rows)
    for rows in map(sorted, groups.values()):
        if len(rows) >= 3 and rows[0] + rows[1] + rows[-1] < MERGE_CAPACITY:
            yield f"{model.name}: small segments with {rows} rows stay unmerged"


def backup_copies(segment):
    """Quorate copies each deltalog that a segment has inherited into the segment's directory, for milvus-backup."""
    for path in segment.logs:
        if "/delta_log/" in path:
            partition, _, name = path.rsplit("/", 2)
            yield f"{partition}/{segment.id}/{name}"


def file_problems(objects, segments):
    live = {path for each in segments for path in [*each.logs, *(each.index_files or [])]}
    stored = set(objects.list(objects.root)) - {f"{objects.root}/{OWNER_FILE}"}
    garbage = stored.difference(live, *map(backup_copies, segments))
    for what, paths in [("belong to no live segment", garbage), ("of live segments are missing", live - stored)]:
        if paths:
            yield f"{len(paths)} files {what}, such as {sorted(paths)[:4]}"


def idle_problems(run):
    found = all_segments(run)
    problems = list(file_problems(run.milvus.objects, [each for segments in found.values() for each in segments]))
    for model, segments in found.items():
        problems += [*segment_problems(model, segments), *unmerged(model, segments)]
    return problems
