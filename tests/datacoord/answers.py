"""Compares answers of the cluster with the recorded ones."""
import json
import re
from collections import namedtuple

from .ids import COMPACTED

# Fields by what they hold.
SEGMENTS = {"ID", "segID", "segmentID", "segment_id", "segmentIDs", "segments", "flushSegmentIDs"}
SEGMENTS |= {"compactionFrom", "dropped_segmentIds", "flushedSegmentIds", "unflushedSegmentIds"}
OTHERS = {"buildID", "compactionID", "indexID"}
FILES = {"index_file_paths", "log_path", "values"}
TEXTS = {"detail", "fail_reason", "reason"}
# By what the items of a list are told apart: the first field that they have.
NAMES = ("log_path", "channelName", "ID", "segmentID", "segID", "fieldID", "key")
# The end of a path, which is alike in every object store.
FILE = re.compile(r"(insert_log|stats_log|delta_log|index_files)/.*")

# `path` leads to what is different in the answer to a request, or names an order that was not given. `deleted` is the
# number of rows that were deleted before in the collection.
Difference = namedtuple("Difference", "method request deleted path recorded answered")


class Reader:
    """Brings answers into a form in which lists have no order, segments go by the names that `name` gives them, and
    what is empty is left out."""

    def __init__(self, name, origins):
        self.name, self.origins = name, origins

    def read(self, value, field=""):
        if isinstance(value, dict):
            name = self.name if field == "segment_info" else str
            parts = {name(key): self.read(part, key) for key, part in value.items()}
            return {key: part for key, part in parts.items() if part}
        if not isinstance(value, list):
            return self.leaf(value, field)
        if field in SEGMENTS and isinstance(value[0], str):
            return sorted(set().union(*map(self.origins, value)))
        parts = [self.read(part, field) for part in value]
        if isinstance(value[0], dict):
            return {item_name(part, field): part for part in parts if part}
        return sorted(parts)

    def leaf(self, value, field):
        if field in SEGMENTS:
            return self.name(value)
        if field in TEXTS:
            return re.sub(r"\d+", lambda number: self.name(number[0]).strip(COMPACTED), value)
        if field in FILES and FILE.search(value):
            parts = FILE.search(value)[0].split("/")
            if parts[0] == "index_files":
                del parts[1]  # The build.
            parts[3] = self.name(parts[3])
            return "/".join(parts)
        if field == "response" and value:
            # The topology: how many nodes of each kind there are.
            cluster = json.loads(value)["cluster"]
            return {kind: len(nodes) for kind, nodes in cluster.items() if isinstance(nodes, list)}
        return value


def item_name(item, field):
    names = ("index_name",) if field == "index_infos" else NAMES
    found = [item[name] for name in names if name in item]
    if found:
        return found[0]
    # The id of field 0 is not told.
    return "0" if "binlogs" in item else json.dumps(item, sort_keys=True)


def origins(names):
    return {origin for name in names for origin in name.strip(COMPACTED).split("+")}


def differences(call, recorded, answered, ids, path=()):
    """What is different between two answers that were read. `call` has the first fields of a difference."""
    if isinstance(recorded, dict) or isinstance(answered, dict):
        recorded, answered = recorded or {}, answered or {}
        keys = recorded.keys() | answered.keys()
        missing, more = recorded.keys() - answered.keys(), answered.keys() - recorded.keys()
        if missing and origins(missing) == origins(more):
            # The same rows, in other segments.
            yield Difference(*call, (*path, COMPACTED), sorted(missing), sorted(more))
            keys -= missing | more
        for key in sorted(keys):
            yield from differences(call, recorded.get(key), answered.get(key), ids, (*path, key))
    elif path[-1] in OTHERS and recorded and answered:
        if ids.others.setdefault(recorded, answered) != answered:
            yield Difference(*call, path, recorded, answered)
    elif recorded != answered:
        yield Difference(*call, path, recorded, answered)
