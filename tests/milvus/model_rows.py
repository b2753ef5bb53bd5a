"""The model: which rows a collection must have, and which it may have."""
import math
import threading
import time
from collections import defaultdict, namedtuple

TTL, AUTO_COMPACTION = "collection.ttl.seconds", "collection.autocompaction.enabled"
# In seconds. The first passes during a run, and the second does not.
SHORT_TTL, LONG_TTL = 12, 86400
# Seconds by which a row's timestamp may precede its request: RootCoord's clock stands still during a failover.
CLOCK_LAG = 6
# The version of a row that does not exist.
ABSENT = None

# `versions` has several elements after a request with an unknown outcome. None of them was sent before `written`.
Row = namedtuple("Row", "partition versions written")


class Model:
    """One collection. Each client has its own keys, so the order of requests for a key is known."""

    def __init__(self, name, properties):
        self.name, self.properties = name, dict(properties)
        # Rows by client and key, including deleted ones.
        self.rows = defaultdict(dict)
        # Rows that were written before this time have been subject to the short TTL.
        self.short_ttl_until = math.inf if self.expires() else -math.inf
        # Held to load, release or query the collection. Writes do not wait for it.
        self.loading = threading.RLock()
        # Set when Milvus has created the collection.
        self.id = self.collection = None

    def expires(self):
        return self.properties.get(TTL) == SHORT_TTL

    def alter(self, properties):
        self.properties.update(properties)
        self.short_ttl_until = math.inf if self.expires() else min(self.short_ttl_until, time.monotonic())

    def writable(self, client, partition):
        """Keys to upsert or delete. A failed request may still take effect, so its keys are not used again."""
        rows = self.rows[client].items()
        return [key for key, row in rows if row.partition == partition and len(row.versions) == 1]

    def acknowledged(self, client, keys, partition, version, sent):
        self.rows[client].update(dict.fromkeys(keys, Row(partition, {version}, sent)))

    def unknown(self, client, keys, partition, version, sent):
        """An upsert may also have applied only its delete."""
        rows = self.rows[client]
        for key in keys:
            row = rows.get(key, Row(partition, set(), sent))
            rows[key] = row._replace(versions=row.versions | {version, ABSENT})

    def drop_partition(self, client, partition):
        keys = [key for key, row in self.rows[client].items() if row.partition == partition]
        self.acknowledged(client, keys, partition, ABSENT, time.monotonic())

    def may_have_expired(self, row):
        """Milvus serves an expired row until a compaction removes it, and a running compaction keeps its TTL."""
        return row.written < min(self.short_ttl_until, time.monotonic() - SHORT_TTL + CLOCK_LAG)

    def differences(self, client, found):
        """`found` has the version of each of the client's keys that a query returned."""
        rows, wrong = self.rows[client], defaultdict(list)
        for key in sorted(found.keys() | rows.keys()):
            row, version = rows.get(key), found.get(key, ABSENT)
            if row is None:
                wrong["were never written"].append(key)
            elif version in row.versions or (version is ABSENT and self.may_have_expired(row)):
                continue
            elif version is ABSENT:
                wrong[f"of step {row.versions} are missing"].append(key)
            elif row.versions == {ABSENT}:
                wrong[f"of step {version} exist after their delete"].append(key)
            else:
                wrong[f"are from step {version} instead of {row.versions}"].append(key)
        return [f"{self.name}: {len(keys)} rows {what}, such as {keys[:3]}" for what, keys in wrong.items()]
