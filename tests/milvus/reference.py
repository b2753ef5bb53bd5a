#!/usr/bin/env python3
"""What a user of Milvus does, step by step: collections, rows, indexes, searches, compaction, imports, names, roles.

usage: python -m tests.milvus.reference PORT FOLDER

PORT    a new Milvus on this machine.
FOLDER  where Milvus keeps its objects; files to import are put there.

Prints a line of JSON for each step. `answers.jsonl` has the lines of a Milvus on etcd.
"""
import json
import os
import sys
from types import SimpleNamespace

import numpy as np
import pyarrow
import pyarrow.parquet
from pymilvus import BulkInsertState, Collection, CollectionSchema, DataType, FieldSchema, Role
from pymilvus import connections, db, utility

from .client import ask, must, nodes
from ..stores.polling import until
from .rows import DIMENSIONS, SEED, TAGS, Rows, columns, vectors
from .steps import PATIENCE, Steps

# With fewer rows Milvus builds no real index.
ROWS = 20000
# Rows of a batch; each goes to the next partition.
BATCH = ROWS // 8
PARTITIONS = ["_default", "p1", "p2", "p3"]
# Dimensions of the vectors in the two smaller collections, and their rows.
FEW = 8
SOME = ROWS // 4

STEPS = Steps()
step, refused = STEPS.step, STEPS.refused

# `main`, `text` with keys of text, and `tenants` with a partition key.
collections = SimpleNamespace()
# The rows that `main` must have.
stored = Rows()
queries = vectors(9, 8, DIMENSIONS)


def partition(key):
    return (key // BATCH) % 4


def field(name, kind, **options):
    return FieldSchema(name, kind, **options)


def vector_field(dimensions):
    return field("v", DataType.FLOAT_VECTOR, dim=dimensions)


def values(new):
    """Columns as the client wants them."""
    return [column.tolist() if name in ("pk", "num", "price") else column for name, column in new.items()]


def described(collection):
    told = collection.describe()
    return {
        "name": told["collection_name"],
        "shards": told["num_shards"],
        "cons": told.get("consistency_level"),
        "partitions": told.get("num_partitions"),
        "dyn": told.get("enable_dynamic_field"),
        "props": told.get("properties"),
        "aliases": sorted(told.get("aliases") or []),
        "fields": [
            [each["name"], int(each["type"]), each.get("params"), each.get("is_primary", False)]
            for each in told["fields"]
        ],
    }


def count(collection, expression="", **options):
    return collection.query(expression, output_fields=["count(*)"], timeout=PATIENCE, **options)[0]["count(*)"]


def query(collection, expression, fields, **options):
    found = collection.query(expression, output_fields=fields, timeout=PATIENCE, **options)
    return sorted(([row.get(name) for name in fields] for row in found), key=str)


def search(collection, wanted, count, more=None, **options):
    """Nearest neighbours; `more` are the parameters of the index."""
    parameters = {"metric_type": "L2", "params": more or {}}
    return collection.search(np.asarray(wanted).tolist(), "v", parameters, count, timeout=PATIENCE, **options)


def search_main(count=10, **options):
    return search(collections.main, queries, count, {"ef": 400}, **options)


def recall(found, nearest):
    right = sum(len(set(hits.ids) & set(keys)) for hits, keys in zip(found, nearest))
    return right / sum(len(keys) for keys in nearest)


def finds_what_is_stored():
    found = search_main()
    return [recall(found, stored.nearest(queries, 10)) > 0.95, all(key in stored for hits in found for key in hits.ids)]


def flush(collection):
    collection.flush(timeout=PATIENCE)
    return collection.num_entities


def load(collection, *partitions):
    collection.load(*partitions, timeout=PATIENCE)
    return utility.loading_progress(collection.name, *partitions)


def create_index(collection, name, kind, parameters, column="v"):
    options = {"index_type": kind, "metric_type": "L2", "params": parameters} if kind else {}
    collection.create_index(column, options, index_name=name, timeout=PATIENCE)
    return indexed(collection, name)


def indexed(collection, name):
    """Rows with and without an index, once all have it."""
    utility.wait_for_index_building_complete(collection.name, name, timeout=PATIENCE)

    def complete():
        told = utility.index_building_progress(collection.name, name)
        return told if told["indexed_rows"] >= told["total_rows"] else None

    told = until(complete)
    return {"total": told["total_rows"], "indexed": told["indexed_rows"]}


def stored_segments(collection):
    return ask("GetPersistentSegmentInfo", collectionName=collection.name).infos


def loaded_segments(collection):
    segments = until(lambda: utility.get_query_segment_info(collection.name, timeout=PATIENCE))
    return {
        "rows": sum(segment.num_rows for segment in segments),
        "rows_with_index": sum(segment.num_rows for segment in segments if segment.index_name),
        "states": sorted({int(segment.state) for segment in segments}),
        "nodes": all(len(segment.nodeIds) >= 1 for segment in segments),
    }


def compact(collection):
    collection.compact(timeout=PATIENCE)

    def completed():
        told = collection.get_compaction_state(timeout=PATIENCE)
        return told if told.state.name == "Completed" else None

    told = until(completed)
    plans = collection.get_compaction_plans(timeout=PATIENCE).plans
    targets = {plan.target for plan in plans}
    return {
        "state": told.state.name,
        "executing": told.in_executing,
        "timed_out": told.in_timeout,
        "plans": len(plans) > 0,
        "each_has_sources_and_target": all(plan.sources and plan.target for plan in plans),
        "targets_are_not_sources": not targets & {source for plan in plans for source in plan.sources},
    }


def insert(new, **options):
    """Into the main collection."""
    inserted = collections.main.insert(values(new), timeout=PATIENCE, **options).insert_count
    stored.put(new)
    return inserted


def import_files(collection, files, **options):
    files = [STEPS.publish(file) for file in files]
    task = utility.do_bulk_insert(collection.name, files=files, timeout=PATIENCE, **options)

    def ended():
        told = utility.get_bulk_insert_state(task, timeout=PATIENCE)
        return told if told.state in (BulkInsertState.ImportCompleted, BulkInsertState.ImportFailed) else None

    told = until(ended)
    if told.state != BulkInsertState.ImportCompleted:
        raise RuntimeError("import failed: " + told.failed_reason)
    return told.row_count


def import_main(new, files, name):
    """Into a partition of the main collection; all its rows must then be there."""
    imported = import_files(collections.main, files, partition_name=name)
    stored.put(new)
    first = new["pk"].tolist()[0]
    are_there = until(lambda: count(collections.main) == len(stored))
    return [imported, are_there, query(collections.main, f"pk in [{first}]", ["pk", "tag", "num"])]


def path(name):
    return os.path.join(STEPS.folder, name)


# --- collections and partitions -----------------------------------------------------------------

step("version")(utility.get_server_version)


@step("create collection, int64 key, 2 shards")
def _():
    fields = [
        field("pk", DataType.INT64, is_primary=True),
        field("tag", DataType.VARCHAR, max_length=32),
        field("num", DataType.INT32),
        field("price", DataType.DOUBLE),
        field("flag", DataType.BOOL),
        field("meta", DataType.JSON),
        vector_field(DIMENSIONS),
    ]
    schema = CollectionSchema(fields, "reference")
    collections.main = Collection("ref_main", schema, shards_num=2, consistency_level="Strong", timeout=PATIENCE)
    return described(collections.main)


@step("create collection, varchar key, dynamic fields")
def _():
    fields = [field("key", DataType.VARCHAR, is_primary=True, max_length=64), vector_field(FEW)]
    schema = CollectionSchema(fields, enable_dynamic_field=True)
    collections.text = Collection("ref_text", schema, shards_num=2, consistency_level="Strong", timeout=PATIENCE)
    return described(collections.text)


@step("create collection, auto id, partition key")
def _():
    fields = [
        field("id", DataType.INT64, is_primary=True, auto_id=True),
        field("tenant", DataType.INT64, is_partition_key=True),
        vector_field(FEW),
    ]
    schema = CollectionSchema(fields)
    collections.tenants = Collection("ref_tenant", schema, shards_num=1, num_partitions=4, timeout=PATIENCE)
    return described(collections.tenants)


@refused("create it again with another schema")
def _():
    Collection("ref_main", CollectionSchema([field("pk", DataType.INT64, is_primary=True), vector_field(4)]))


@step("create partitions")
def _():
    created = [collections.main.create_partition(name, timeout=PATIENCE).name for name in PARTITIONS[1:]]
    return created + sorted(each.name for each in collections.main.partitions)


@step("create a partition twice")
def _():
    return must(ask("CreatePartition", collection_name="ref_main", partition_name="p1"))


# --- rows ---------------------------------------------------------------------------------------


@step("insert in batches into 4 partitions")
def _():
    batches = range(0, ROWS, BATCH)
    return sum(insert(columns(first, BATCH), partition_name=PARTITIONS[partition(first)]) for first in batches)


@step("insert rows with dynamic fields")
def _():
    rows = [
        {"key": f"k{at:06}", "v": vector.tolist(), "extra": at % 11, "color": TAGS[at % 5]}
        for at, vector in enumerate(vectors(5, SOME, FEW))
    ]
    return collections.text.insert(rows, timeout=PATIENCE).insert_count


@step("insert with auto ids")
def _():
    inserted = collections.tenants.insert([(np.arange(SOME) % 40).tolist(), vectors(6, SOME, FEW)], timeout=PATIENCE)
    return [inserted.insert_count, len(set(inserted.primary_keys))]


@refused("insert with a wrong dimension")
def _():
    collections.main.insert([[1], ["x"], [1], [1.0], [True], [{}], [[0.1] * 5]], timeout=PATIENCE)


@refused("insert into a missing partition")
def _():
    collections.main.insert(values(columns(0, 1)), partition_name="nope", timeout=PATIENCE)


step("flush main")(lambda: flush(collections.main))
step("flush text")(lambda: flush(collections.text))
step("flush tenant")(lambda: flush(collections.tenants))
step("rows of each partition")(lambda: {each.name: each.num_entities for each in collections.main.partitions})


@step("persistent segments")
def _():
    segments = stored_segments(collections.main)
    return {"rows": sum(each.num_rows for each in segments), "states": sorted({int(each.state) for each in segments})}


# --- indexes ------------------------------------------------------------------------------------

refused("search before load")(lambda: search(collections.main, [[0.1] * DIMENSIONS], 1))
refused("load without an index")(lambda: collections.main.load(timeout=10))
step("HNSW index")(lambda: create_index(collections.main, "vi", "HNSW", {"M": 16, "efConstruction": 128}))
step("scalar index on int32")(lambda: create_index(collections.main, "ni", "", {}, "num"))
step("scalar index on varchar")(lambda: create_index(collections.main, "ti", "", {}, "tag"))
refused("another index on the same field")(lambda: create_index(collections.main, "other", "FLAT", {}))
step("list indexes")(
    lambda: sorted([each.field_name, each.index_name, each.params] for each in collections.main.indexes)
)
step("IVF_FLAT index, varchar key")(lambda: create_index(collections.text, "vi", "IVF_FLAT", {"nlist": 32}))
step("IVF_SQ8 index")(lambda: create_index(collections.tenants, "vi", "IVF_SQ8", {"nlist": 16}))

# --- searches and queries -----------------------------------------------------------------------

step("load")(lambda: [load(collections.main), str(utility.load_state("ref_main"))])
step("load text")(lambda: load(collections.text))
step("load tenant")(lambda: load(collections.tenants))
step("query segment info")(lambda: loaded_segments(collections.main))
step("query segment info, text")(lambda: loaded_segments(collections.text))


@step("search HNSW")
def _():
    found, nearest = search_main(), stored.nearest(queries, 10)
    return {
        "recall_over_0.95": recall(found, nearest) > 0.95,
        "first": [hits.ids[0] for hits in found] == [keys[0] for keys in nearest],
        "n": [len(hits) for hits in found],
    }


@step("search with filter")
def _():
    colours = ("red", "blue", "green")
    expression = 'num < 700 and tag in ["red","blue","green"]'
    found = search_main(expr=expression, output_fields=["tag", "num"])
    nearest = stored.nearest(queries, 10, lambda _, row: row.num < 700 and row.tag in colours)
    entities = [hit.entity for hits in found for hit in hits]
    return {
        "recall_over_0.9": recall(found, nearest) > 0.9,
        "filter_kept": all(each.get("num") < 700 and each.get("tag") in colours for each in entities),
        "n": [len(hits) for hits in found],
    }


@step("search in two partitions")
def _():
    found = search_main(partition_names=["p1", "p2"])
    nearest = stored.nearest(queries, 10, lambda key, _: partition(key) in (1, 2))
    return [recall(found, nearest) > 0.95, all(partition(key) in (1, 2) for hits in found for key in hits.ids)]


@step("search IVF_FLAT (exact), varchar key")
def _():
    wanted = vectors(5, SOME, FEW)[:6]
    found = search(collections.text, wanted, 5, {"nprobe": 32}, output_fields=["color", "extra"])
    return [[[hit.id, hit.distance, hit.entity.get("color")] for hit in hits] for hits in found]


@step("search one tenant")
def _():
    found = search(collections.tenants, [[0.5] * FEW], 20, {"nprobe": 16}, expr="tenant == 7", output_fields=["tenant"])
    return [len(hits) for hits in found] + sorted({hit.entity.get("tenant") for hits in found for hit in hits})


@step("range search")
def _():
    (hits,) = search(collections.main, queries[:1], 50, {"ef": 400, "radius": 3.0, "range_filter": 0.5})
    return [len(hits) > 0, all(0.5 <= distance < 3.0 for distance in hits.distances)]


@step("query, strong")
def _():
    fields = ["pk", "tag", "num", "price", "flag", "meta"]
    return query(collections.main, f"pk in [0, 1, 17, {ROWS - 1}]", fields, consistency_level="Strong")


@step("query vectors back")
def _():
    found = collections.main.query("pk < 50", output_fields=["v"], timeout=PATIENCE)
    return all(np.allclose(row["v"], stored[row["pk"]].vector, atol=1e-6) for row in found)


@step("query on json, limit and offset")
def _():
    expression = 'meta["g"] == 3 and flag == true'
    options = {"output_fields": ["pk"], "offset": 5, "limit": 10, "timeout": PATIENCE}
    return [row["pk"] for row in collections.main.query(expression, **options)]


step("count(*)")(lambda: [count(collections.main), count(collections.text), count(collections.tenants)])
step("count(*) with filter")(
    lambda: [
        count(collections.main, "num >= 500"),
        count(collections.text, "extra == 3"),
        count(collections.tenants, "tenant < 3"),
    ]
)
step("count(*) of a partition")(lambda: count(collections.main, partition_names=["p2"]))

# --- rows that change while they are loaded -----------------------------------------------------


@step("insert after load, seen at once")
def _():
    inserted = insert(columns(ROWS, 500))
    return [inserted, count(collections.main), query(collections.main, f"pk in [{ROWS}, {ROWS + 499}]", ["pk", "num"])]


@step("upsert")
def _():
    first = ROWS // 2
    new = columns(first, 300, salt=11)
    upserted = collections.main.upsert(values(new), partition_name=PARTITIONS[partition(first)], timeout=PATIENCE)
    stored.put(new)
    changed = query(collections.main, f"pk in [{first}, {first + 299}]", ["pk", "num", "price"])
    return [upserted.upsert_count, count(collections.main), changed]


@step("upsert, varchar key")
def _():
    rows = [{"key": f"k{at:06}", "v": [0.25] * FEW, "extra": 99} for at in (3, 4, ROWS)]
    upserted = collections.text.upsert(rows, timeout=PATIENCE).upsert_count
    return [upserted, count(collections.text), query(collections.text, "extra == 99", ["key", "extra"])]


@step("delete by key")
def _():
    for first in range(0, SOME, 2000):
        collections.main.delete(f"pk in {list(range(first, min(first + 2000, SOME)))}", timeout=PATIENCE)
    stored.delete(lambda key, _: key < SOME)
    return [count(collections.main), query(collections.main, f"pk in [0, {SOME - 1}, {SOME}]", ["pk"])]


@step("delete by expression")
def _():
    collections.main.delete('num > 900 and tag == "white"', timeout=PATIENCE)
    stored.delete(lambda _, row: row.num > 900 and row.tag == "white")
    return [count(collections.main), count(collections.main) == len(stored)]


@step("delete, varchar key")
def _():
    deleted = collections.text.delete('key in ["k000001", "k000002"]', timeout=PATIENCE).delete_count
    return [deleted, count(collections.text)]


step("search after deletes")(finds_what_is_stored)


@step("flush again")
def _():
    for collection in (collections.main, collections.text):
        collection.flush(timeout=PATIENCE)
    return [count(collections.main), count(collections.text)]


# --- compaction ---------------------------------------------------------------------------------


@step("small segments")
def _():
    for first in range(ROWS + 1000, ROWS + 1800, 200):
        insert(columns(first, 200))
        collections.main.flush(timeout=PATIENCE)
    return count(collections.main)


step("compact")(lambda: compact(collections.main))
step("count after compaction")(lambda: [count(collections.main), count(collections.main) == len(stored)])
step("index after compaction")(lambda: bool(indexed(collections.main, "vi")))
step("search after compaction")(finds_what_is_stored)

# --- imports ------------------------------------------------------------------------------------


@step("bulk insert, JSON")
def _():
    new = np.random.default_rng(SEED + 20).random((ROWS // 10, FEW))
    rows = [
        {"key": f"b{at:06}", "v": [round(float(part), 4) for part in vector], "extra": at % 11}
        for at, vector in enumerate(new)
    ]
    with open(path("ref_bulk.json"), "w") as file:
        json.dump({"rows": rows}, file)
    imported = import_files(collections.text, [path("ref_bulk.json")])
    is_there = until(lambda: count(collections.text, 'key like "b%"') == len(rows))
    return [imported, is_there, query(collections.text, 'key == "b000007"', ["key", "extra"])]


@step("bulk insert, Parquet")
def _():
    new = columns(ROWS + 100000, ROWS // 10)
    meta = [json.dumps(each) for each in new["meta"]]
    vector = pyarrow.array(list(new["v"]), pyarrow.list_(pyarrow.float32()))
    table = pyarrow.table({**new, "meta": meta, "v": vector})
    # Milvus 2.3.5 cannot read booleans in run-length encoding, which pyarrow 27 chooses by itself.
    pyarrow.parquet.write_table(table, path("ref_bulk.parquet"), use_dictionary=False, column_encoding="PLAIN")
    return import_main(new, [path("ref_bulk.parquet")], "p1")


@step("bulk insert, NumPy")
def _():
    new = columns(ROWS + 200000, ROWS // 10)
    meta = [json.dumps(each) for each in new["meta"]]
    os.makedirs(path("ref_np"), exist_ok=True)
    files = []
    for name, column in {**new, "meta": meta}.items():
        files.append(path(f"ref_np/{name}.npy"))
        np.save(files[-1], np.asarray(column))
    return import_main(new, files, "p2")


refused("bulk insert of a missing file")(lambda: import_files(collections.text, [path("nope.json")]))

# --- names --------------------------------------------------------------------------------------


@step("alias")
def _():
    utility.create_alias("ref_main", "ref_alias")
    return [sorted(utility.list_aliases("ref_main")), count(Collection("ref_alias")) == len(stored)]


@step("move the alias")
def _():
    utility.alter_alias("ref_text", "ref_alias")
    return [utility.list_aliases("ref_main"), utility.list_aliases("ref_text")]


@step("drop the alias")
def _():
    utility.drop_alias("ref_alias")
    return utility.list_aliases("ref_text")


refused("use the dropped alias")(lambda: Collection("ref_alias"))


@step("rename")
def _():
    utility.rename_collection("ref_tenant", "ref_tenantx")
    collections.tenants = Collection("ref_tenantx")
    return [utility.has_collection("ref_tenant"), utility.has_collection("ref_tenantx")]


step("count after rename")(lambda: count(collections.tenants))


@step("alter properties")
def _():
    collections.tenants.set_properties({"collection.ttl.seconds": 360000})
    return described(collections.tenants)["props"]


# --- another index, single partitions -----------------------------------------------------------


@step("release")
def _():
    collections.main.release(timeout=PATIENCE)
    return str(utility.load_state("ref_main"))


refused("search after release")(lambda: search(collections.main, [[0.1] * DIMENSIONS], 1, {"ef": 400}))


@step("drop index")
def _():
    collections.main.drop_index(index_name="vi", timeout=PATIENCE)
    return sorted(each.index_name for each in collections.main.indexes)


step("new index IVF_FLAT")(lambda: bool(create_index(collections.main, "v2", "IVF_FLAT", {"nlist": 64})))


@step("load two partitions")
def _():
    progress = load(collections.main, ["p1", "p3"])
    return [progress, *(count(collections.main, partition_names=[name]) for name in ("p1", "p3"))]


refused("query an unloaded partition")(lambda: count(collections.main, partition_names=["p2"]))


def search_exactly(**options):
    return [list(hits.ids) for hits in search(collections.main, queries, 5, {"nprobe": 64}, **options)]


step("search IVF_FLAT (exact) in p1")(lambda: search_exactly(partition_names=["p1"]))
step("release all")(lambda: collections.main.release(timeout=PATIENCE))


@step("drop a partition")
def _():
    collections.main.drop_partition("p2", timeout=PATIENCE)
    return sorted(each.name for each in collections.main.partitions)


@step("load all again")
def _():
    collections.main.load(timeout=PATIENCE)
    return count(collections.main)


@step("delete, flush, compact again")
def _():
    collections.main.delete(f"pk in {list(range(ROWS // 2, ROWS // 2 + 1500))}", timeout=PATIENCE)
    collections.main.flush(timeout=PATIENCE)
    return [compact(collections.main), count(collections.main)]


step("search at the end (exact)")(search_exactly)
step("flush all")(lambda: utility.flush_all(timeout=PATIENCE))

# --- the whole server ---------------------------------------------------------------------------


@step("health")
def _():
    told = ask("CheckHealth")
    return [told.isHealthy, list(told.reasons)]


@step("metrics")
def _():
    # Some Milvus have more nodes of a role than others.
    return sorted(set(nodes()))


@step("database")
def _():
    db.create_database("refdb")
    databases = sorted(db.list_database())
    db.using_database("refdb")
    schema = CollectionSchema([field("id", DataType.INT64, is_primary=True), vector_field(4)])
    collection = Collection("in_db", schema)
    collection.insert([[1, 2], [[0.1] * 4, [0.2] * 4]])
    rows = flush(collection)
    names = utility.list_collections()
    collection.drop()
    db.using_database("default")
    db.drop_database("refdb")
    return [databases, rows, names, sorted(db.list_database())]


@step("user and role")
def _():
    utility.create_user("refuser", "Secret_123")
    utility.update_password("refuser", "Secret_123", "Secret_456")
    role = Role("refrole")
    role.create()
    role.add_user("refuser")
    role.grant("Collection", "*", "Search")
    grants = [[each.object, each.object_name, each.privilege] for each in role.list_grants().groups]
    users = list(role.get_users())
    role.revoke("Collection", "*", "Search")
    role.remove_user("refuser")
    role.drop()
    utility.delete_user("refuser")
    return [grants, users, sorted(utility.list_usernames())]


@step("drop collections")
def _():
    for collection in (collections.main, collections.text, collections.tenants):
        collection.drop(timeout=PATIENCE)
    return utility.list_collections()


refused("describe a dropped collection")(lambda: Collection("ref_main"))


def answers(port, folder, publish=str):
    """Does it all, and yields the lines. `publish` gives Milvus a file in the folder, and returns its path there."""
    # Another Milvus may have been asked before.
    stored.rows = {}
    connections.connect(host="127.0.0.1", port=port, user="root", password="Milvus")
    STEPS.folder, STEPS.publish = folder, publish
    yield from STEPS.answers()


if __name__ == "__main__":
    for line in answers(*sys.argv[1:]):
        print(line, flush=True)
