"""Reads and edits Milvus's keys through etcd's JSON gateway. Key names are relative to Milvus's metadata root."""
import base64
import json
import posixpath
import urllib.request
from collections import namedtuple

from .datacoord import inside, varint
from ..stores.polling import until
from ..stores.stores import ETCD, PATIENCE

ROOT = "by-dev/meta/"
# The prefix that also includes the bounds of IDs and timestamps.
EVERYTHING = "../"
COLLECTIONS = "root-coord/database/collection-info/"
FIELDS = "root-coord/fields/"
PARTITIONS = "root-coord/partitions/"
# Precedes the name of a RootCoord key in each of its versions.
HISTORY = "snapshots/"
SEGMENTS = "datacoord-meta/s/"
BINLOGS = "datacoord-meta/binlog/"
STATSLOGS = "datacoord-meta/statslog/"
DELTALOGS = "datacoord-meta/deltalog/"
CHECKPOINTS = "datacoord-meta/channel-cp/"
REMOVALS = "datacoord-meta/channel-removal/"
WATCHES = "channelwatch/"
INDEXES = "field-index/"
BUILDS = "segment-index/"
LOADS = "querycoord-collection-loadinfo/"
REPLICAS = "querycoord-replica/"
# RootCoord's timestamp bound, in big-endian Unix nanoseconds. The doctor takes it as the current time.
CLOCK = "../kv/gid/timestamp"
# RootCoord writes this value instead of deleting a key.
TOMBSTONE = b"\xe2\x9b\xbc"

# Field numbers: Milvus's client library has no classes for these messages.
SEGMENT_ID, SEGMENT_COLLECTION, SEGMENT_STATE, SEGMENT_IS_COMPACTION_OUTPUT = 1, 2, 6, 14
COLLECTION_STATE = 13
POSITION_TIMESTAMP = 4
INDEX_INFO, INDEX_COLLECTION, INDEX_ID = 1, 1, 4
# Values of SEGMENT_STATE and COLLECTION_STATE.
FLUSHED, DROPPED = 4, 6
DROPPING = 2

Entry = namedtuple("Entry", "value revision lease")


def number(message, field):
    """The value of an integer field."""
    return [0, *inside(message, field)][-1]


def with_numbers(message, numbers):
    """Sets integer fields, by their numbers. Protobuf keeps the last occurrence of a field."""
    return message + b"".join(varint(field << 3) + varint(value) for field, value in numbers.items())


def with_message(message, field, inner):
    """Merges `inner` into a field that is a message."""
    return message + varint(field << 3 | 2) + varint(len(inner)) + inner


def encoded(data):
    return base64.b64encode(data).decode()


def decoded(text):
    return base64.b64decode(text)


def encoded_key(key):
    return encoded(posixpath.normpath(ROOT + key).encode())


class Metadata:
    def __init__(self, store):
        self.store = store

    def request(self, path, **request):
        """Retries, so the request must be idempotent."""
        return until(lambda: self.store.ask(self.store.hosts[0], path, **request), path, PATIENCE)

    def entries(self, prefix=""):
        """All keys with a prefix, at one revision."""
        start = (posixpath.dirname(ROOT[:-1]) + "/" if prefix == EVERYTHING else ROOT + prefix).encode()
        found = self.request("kv/range", key=encoded(start), range_end=encoded(start + b"\xff"))
        return {
            posixpath.relpath(decoded(each["key"]).decode(), ROOT): Entry(
                decoded(each.get("value", "")), int(each["mod_revision"]), each.get("lease")
            )
            for each in found.get("kvs", [])
        }

    def values(self, prefix=""):
        return {key: entry.value for key, entry in self.entries(prefix).items()}

    def read(self, key):
        """None if there is no such key."""
        found = self.request("kv/range", key=encoded_key(key)).get("kvs")
        return decoded(found[0].get("value", "")) if found else None

    def write(self, key, value):
        """None deletes the key."""
        if value is None:
            self.request("kv/deleterange", key=encoded_key(key))
        else:
            self.request("kv/put", key=encoded_key(key), value=encoded(value))

    def revision(self):
        return int(self.request("kv/range", key="AA==")["header"]["revision"])

    def collection_key(self, collection):
        """A collection that has moved also has a tombstone in its former database."""
        values = self.values(COLLECTIONS)
        return min((key for key in values if key.endswith(f"/{collection}")), key=lambda key: values[key] == TOMBSTONE)

    def has_all_checkpoints(self):
        channels = {posixpath.basename(key) for key in self.values(WATCHES)}
        return channels <= {posixpath.basename(key) for key in self.values(CHECKPOINTS)}

    def end_sessions(self):
        """Revokes the leases of a killed Milvus, whose expiry would change the revision later."""

        def are_gone():
            leases = {entry.lease for entry in self.entries().values() if entry.lease}
            for lease in leases:
                self.store.ask(self.store.hosts[0], "lease/revoke", ID=lease)
            return not leases

        until(are_gone, "the end of Milvus's sessions")

    def save_snapshot(self, path):
        url = f"http://{self.store.hosts[0]}:{ETCD}/v3/maintenance/snapshot"
        with urllib.request.urlopen(url, b"{}", PATIENCE) as chunks, open(path, "wb") as file:
            for chunk in chunks:
                file.write(decoded(json.loads(chunk)["result"]["blob"]))
