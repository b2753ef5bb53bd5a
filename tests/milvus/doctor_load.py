"""Ordinary use of Milvus, in which `quorate doctor` must find nothing."""
from collections import namedtuple
from concurrent.futures import ThreadPoolExecutor

from pymilvus import Collection, CollectionSchema, DataType, Role, db, utility

from .backup import live_segments
from ..stores.polling import until
from .reference import compact, create_index, field, flush, indexed, vector_field
from .rows import vectors
from .steps import PATIENCE

# Milvus builds no index for a segment with fewer than 1,024 rows.
ROWS = 3000
DIMENSIONS = 16
INDEX = ("vi", "IVF_FLAT", {"nlist": 8})

# `kept` is a collection; `dropped` has the IDs of the others.
Usage = namedtuple("Usage", "kept dropped")


def create(name, has_text_keys=False, shards=1):
    key = {"kind": DataType.VARCHAR, "max_length": 16} if has_text_keys else {"kind": DataType.INT64}
    fields = [field("pk", is_primary=True, **key), field("meta", DataType.JSON), vector_field(DIMENSIONS)]
    return Collection(name, CollectionSchema(fields), shards_num=shards)


def id_of(rows):
    return rows.describe()["collection_id"]


def primary_keys(rows, first, count):
    kind = str if rows.primary_field.dtype == DataType.VARCHAR else int
    return [kind(key) for key in range(first, first + count)]


def insert(rows, batch, partition=None):
    keys = primary_keys(rows, batch * ROWS, ROWS)
    rows.insert([keys, [{"key": key} for key in keys], vectors(batch, ROWS, DIMENSIONS)], partition, timeout=PATIENCE)


def delete(rows, batch):
    rows.delete(f"pk in {primary_keys(rows, batch * ROWS, 100)}", timeout=PATIENCE)


def segment_ids(rows):
    return {each.segmentID for each in live_segments(rows)}


def merge(rows):
    """Compacts until segments have been replaced."""
    before = segment_ids(rows)

    def has_replaced():
        compact(rows)
        return before - segment_ids(rows)

    until(has_replaced, f"a compaction of {rows.name}")
    indexed(rows, INDEX[0])


def fill(rows, partition=None):
    """Leaves two indexed segments in each shard."""
    for batch in (0, 1):
        insert(rows, batch, partition)
        delete(rows, batch)
        flush(rows)
    create_index(rows, *INDEX)


def keep(before_compaction):
    """Leaves a loaded collection with a compaction's output and a flushed segment, both with deletes and an index."""
    rows = create("kept")
    fill(rows)
    rows.load(timeout=PATIENCE)
    before_compaction(rows)
    merge(rows)
    insert(rows, 2)
    rows.delete(f"pk in {[ROWS - 1, 2 * ROWS]}", timeout=PATIENCE)
    flush(rows)
    indexed(rows, INDEX[0])
    return rows


def use_and_drop():
    """Drops a partition, indexes and a collection, with flushed and with buffered rows. Returns the collection's ID."""
    rows = create("dropped", has_text_keys=True, shards=2)
    collection = id_of(rows)
    for partition in ("merged", "dropped"):
        rows.create_partition(partition, timeout=PATIENCE)
    insert(rows, 2, "dropped")
    fill(rows, "merged")
    create_index(rows, "ki", None, None, column="pk")
    merge(rows)
    insert(rows, 3, "dropped")
    rows.drop_partition("dropped", timeout=PATIENCE)
    for name in ("ki", INDEX[0]):
        rows.drop_index(index_name=name, timeout=PATIENCE)
    create_index(rows, INDEX[0], "HNSW", {"M": 4, "efConstruction": 16})
    rows.load(timeout=PATIENCE)
    insert(rows, 4)
    rows.drop(timeout=PATIENCE)
    return collection


def drop_empty():
    rows = create("empty")
    collection = id_of(rows)
    create_index(rows, *INDEX)
    rows.drop(timeout=PATIENCE)
    return collection


def change_loads(rows):
    """Loads and releases partitions, also while others are created and dropped."""
    rows.create_partition("before", timeout=PATIENCE)
    insert(rows, 0, "before")
    insert(rows, 1)
    flush(rows)
    create_index(rows, *INDEX)
    rows.load(timeout=PATIENCE)
    rows.create_partition("after", timeout=PATIENCE)
    insert(rows, 2, "after")
    rows.partition("before").release(timeout=PATIENCE)
    rows.drop_partition("before", timeout=PATIENCE)
    rows.release(timeout=PATIENCE)
    for partition in ("after", "_default"):
        rows.load([partition], timeout=PATIENCE)
    for partition in ("_default", "after"):
        rows.partition(partition).release(timeout=PATIENCE)


def change_names(name):
    """Creates and drops an alias, a user, a role and a resource group."""
    utility.create_alias(name, "alias")
    utility.create_resource_group("group")
    utility.create_user("user", "Secret_123")
    role = Role("role")
    role.create()
    role.add_user("user")
    role.grant("Collection", name, "Search")
    role.revoke("Collection", name, "Search")
    role.drop()
    utility.delete_user("user")
    utility.drop_resource_group("group")
    utility.drop_alias("alias")


def use_database():
    """Uses a collection in another database, moves it, and drops both. Returns the collection's ID.

    No other thread may use Milvus meanwhile, because they share the connection's database.
    """
    db.create_database("temporary")
    db.using_database("temporary")
    rows = create("changed")
    collection = id_of(rows)
    change_loads(rows)
    rows.set_properties({"collection.ttl.seconds": 3600})
    change_names(rows.name)
    utility.rename_collection(rows.name, "moved", new_db_name="default")
    db.using_database("default")
    db.drop_database("temporary")
    utility.drop_collection("moved", timeout=PATIENCE)
    return collection


def use(before_compaction=lambda rows: None):
    """`before_compaction` gets the collection that is kept."""
    finished = [drop_empty(), use_database()]
    with ThreadPoolExecutor() as pool:
        dropped = pool.submit(use_and_drop)
        return Usage(keep(before_compaction), [dropped.result(), *finished])
