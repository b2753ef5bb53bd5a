"""Records the keys and the file listing of a running Milvus in tests/data, for the doctor's quick tests."""
import gzip
import json
import os
import time

from pymilvus import Collection, CollectionSchema, DataType, Role, db, utility

from . import stored
from .doctor_load import DIMENSIONS, INDEX, create, fill, id_of, insert, keep, merge
from ..stores.polling import until
from .reference import STEPS, count, create_index, field, flush, import_files, vector_field
from .rows import vectors
from .steps import PATIENCE
from .stored import Metadata, decoded, encoded

FILE = os.path.join(os.path.dirname(__file__), "..", "data", "milvus-2.3.5.jsonl.gz")


def add_sharded():
    """Two shards, text keys and a scalar index. One of its partitions is loaded, and another was dropped."""
    rows = create("sharded", has_text_keys=True, shards=2)
    for partition in ("loaded", "released", "empty", "dropped"):
        rows.create_partition(partition, timeout=PATIENCE)
    insert(rows, 2, "released")
    insert(rows, 3, "dropped")
    fill(rows, "loaded")
    create_index(rows, "ki", None, None, column="pk")
    rows.drop_partition("dropped", timeout=PATIENCE)
    rows.load(["loaded"], timeout=PATIENCE)


def add_released():
    """Was loaded once, and has a dropped index besides its current one."""
    rows = create("released")
    fill(rows)
    rows.load(timeout=PATIENCE)
    rows.release(timeout=PATIENCE)
    rows.drop_index(index_name=INDEX[0], timeout=PATIENCE)
    create_index(rows, INDEX[0], "HNSW", {"M": 4, "efConstruction": 16})


def add_imported(objects):
    """Has no index."""
    rows, file = create("imported"), os.path.join(objects.staging, "import.json")
    new = [{"pk": key, "meta": {}, "v": each.tolist()} for key, each in enumerate(vectors(0, 100, DIMENSIONS))]
    with open(file, "w") as output:
        json.dump({"rows": new}, output)
    STEPS.publish = objects.publish
    import_files(rows, [file])


def add_dropped():
    rows = create("dropped")
    fill(rows)
    merge(rows)
    rows.load(timeout=PATIENCE)
    rows.drop(timeout=PATIENCE)


def add_growing(metadata):
    """One growing segment has binlogs. The rows of the other are only in the message queue."""
    rows = create("growing")
    rows.create_partition("buffered", timeout=PATIENCE)
    create_index(rows, *INDEX)
    rows.load(timeout=PATIENCE)
    insert(rows, 0)
    until(lambda: metadata.values(f"{stored.BINLOGS}{id_of(rows)}/"), "the binlogs of a growing segment")
    rows.insert([[-1], [{}], vectors(0, 1, DIMENSIONS)], "buffered", timeout=PATIENCE)
    count(rows, consistency_level="Strong")


def add_tenants():
    """In a second database, with a partition key and a dynamic field. Its segments are too small for an index."""
    db.create_database("second")
    db.using_database("second")
    tenant = field("tenant", DataType.INT64, is_partition_key=True)
    fields = [field("pk", DataType.INT64, is_primary=True, auto_id=True), tenant, vector_field(DIMENSIONS)]
    rows = Collection("tenants", CollectionSchema(fields, enable_dynamic_field=True), num_partitions=2)
    new = [{"tenant": at % 10, "v": each.tolist(), "note": at} for at, each in enumerate(vectors(0, 200, DIMENSIONS))]
    rows.insert(new, timeout=PATIENCE)
    flush(rows)
    create_index(rows, *INDEX)
    rows.load(timeout=PATIENCE)
    utility.create_alias("tenants", "customers")
    db.using_database("default")


def add_names():
    """Aliases, databases, a user, a role and a resource group."""
    for alias in ("current", "former"):
        utility.create_alias("kept", alias)
    utility.drop_alias("former")
    for database in ("unused", "removed"):
        db.create_database(database)
    db.drop_database("removed")
    utility.create_user("reader", "Secret_123")
    role = Role("readers")
    role.create()
    role.add_user("reader")
    role.grant("Collection", "kept", "Search")
    utility.create_resource_group("spare")


def lines(metadata, objects):
    found = metadata.request("kv/range", key=encoded(b"\0"), range_end=encoded(b"\0"))
    yield {"revision": int(found["header"]["revision"]), "time": int(time.time()), "root": objects.root}
    for each in found["kvs"]:
        numbers = {name: int(each.get(name, 0)) for name in ("create_revision", "mod_revision", "version", "lease")}
        yield {"key": decoded(each["key"]).decode(), "value": decoded(each.get("value", "")).hex(), **numbers}
    for path, (size, _) in sorted(objects.listing().items()):
        yield {"path": path, "size": size}


def record(store, milvus):
    """Returns the problems, as the other parts of the test do."""
    metadata = Metadata(store)
    add_dropped()
    keep(lambda rows: None)
    add_sharded()
    add_released()
    add_imported(milvus.objects)
    create("empty")
    add_tenants()
    add_names()
    add_growing(metadata)
    until(metadata.has_all_checkpoints, "a checkpoint of each channel")
    text = "".join(json.dumps(line) + "\n" for line in lines(metadata, milvus.objects))
    with open(FILE, "wb") as file:
        file.write(gzip.compress(text.encode(), mtime=0))
    print(f"wrote {os.path.normpath(FILE)}", flush=True)
    return []
