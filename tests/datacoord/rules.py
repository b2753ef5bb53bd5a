"""In what the cluster may answer otherwise than the real DataCoord, and why."""
from .ids import COMPACTED

# Seconds that a recording takes at most.
LONGEST = 600
SECONDS = {"timeOfSeal": 1, **dict.fromkeys(("expire_time", "flush_ts", "last_expire_time"), 1000 << 18)}
# Fields that Milvus 2.3.5 does not have, or leaves empty.
NEW = {"channel_checkpoint", "channel_cps", "compactionPlanCount", "current_index_version", "end_position"}
NEW |= {"extra_info", "index_name", "index_version", "level", "logID"}
ROWS = {"indexed_rows", "total_rows", "row_count"}
# Ids in the calls with odd input: of nothing, and of a dropped collection and its segment.
NOTHING = "400000000191459445"
DROPPED = ("470644304925301541", "470644304925301549")
NO_CHANNEL = f"by-dev-rootcoord-dml_9_{NOTHING}v0"


def is_time(it):
    size = SECONDS.get(it.path[-1])
    return size and it.recorded and it.answered and abs(int(it.recorded) - int(it.answered)) < LONGEST * size


def is_new(it):
    # It tells hardly anything of the segments that are to be loaded.
    return it.recorded is None and (NEW & set(it.path) or it.path[0] == "segments")


def is_about_compaction(it):
    parts = {"completedPlanNo", "dropped_segmentIds", "mergeInfos"}
    return parts & set(it.path) or any(part.endswith(COMPACTED) for part in it.path)


def is_about_deleted_rows(it):
    return ROWS & set(it.path) and abs(int(it.answered or 0) - int(it.recorded or 0)) <= it.deleted


def is_about_nothing(it):
    return NOTHING in (it.request.get("collectionID"), it.request.get("compactionID"), *it.path)


def is_of_unknown_channel(it):
    waits = it.path == ("flushed",) and it.answered and int(it.request.get("flush_ts", 0)) <= 1
    return waits or NO_CHANNEL in it.path


def is_about_dropped(it):
    asked = [item["collectionID"] for item in it.request.get("segmentIDRequests", [])]
    return any(id in part for id in DROPPED for part in (*it.path, *asked))


def is_end_of_grants(it):
    return it.path[-1] == "last_expire_time" and it.answered is None


def is_end_of_import(it):
    return it.path[-1] == "expire_time" and any(item.get("isImport") for item in it.request["segmentIDRequests"])


def is_told_count(it):
    # A call has told 4 rows of a segment without any.
    return (it.recorded, it.answered) in (("4", None), ("8205", "8201"))


def is_number_of_refusal(it):
    return it.method == "DataCoord/GcControl" and it.path[-1] in ("code", "detail")


# The first reason that covers a difference counts.
RULES = {
    "times are those of the replay": is_time,
    "Milvus 2.3.5 leaves the field empty": is_new,
    "the end of grants is stored when the segment is sealed": is_end_of_grants,
    "other segments are compacted together, at other times": is_about_compaction,
    "deleted rows count until their segment is compacted": is_about_deleted_rows,
    "the end of a bulk insert is one of the cluster's clock": is_end_of_import,
    "rows are counted in log files, whatever is told beside them": is_told_count,
    "what does not exist is refused, or has nothing": is_about_nothing,
    "a channel that nobody announced holds up no flush": is_of_unknown_channel,
    "what was dropped takes no rows, and is told as dropped": is_about_dropped,
    "a refusal has both of its numbers": is_number_of_refusal,
    "settings are the cluster's": lambda it: it.path[0] == "configuations",
    "another replica may lead": lambda it: it.path[-1] in ("component_name", "nodeID"),
}


def reason(difference):
    """Why there may be such a difference; none if there may not."""
    return next((why for why, covers in RULES.items() if covers(difference)), None)
