"""A client of the model test: executes steps on Milvus, and applies them to the model."""
import itertools
import json
import random
import time
from pathlib import Path

from pymilvus import BulkInsertState, Collection, CollectionSchema, DataType, FieldSchema, Partition, utility

from .client import ask, must
from .model_plan import INDEXES
from .model_rows import ABSENT, Model

TEXT_BYTES, DIMENSIONS = 256, 8
FIELDS = [
    FieldSchema("pk", DataType.INT64, is_primary=True),
    # The number of the step that wrote the row.
    FieldSchema("version", DataType.INT64),
    FieldSchema("text", DataType.VARCHAR, max_length=TEXT_BYTES),
    FieldSchema("vector", DataType.FLOAT_VECTOR, dim=DIMENSIONS),
]
# Milvus adds two integers to each row: an ID and a timestamp.
ROW_BYTES = 4 * 8 + TEXT_BYTES + 4 * DIMENSIONS
INDEX = "vectors"
KEYS_PER_CLIENT = 10_000_000
TIMEOUT = 60
# A repeated insert would duplicate rows. pymilvus ignores `retry_times` if the timeout is an integer.
ONCE = {"timeout": float(TIMEOUT), "retry_times": 0}


def text(key, version):
    """Compresses well, so that a segment's files are far smaller than its rows."""
    return f"row {key} of step {version} ".ljust(TEXT_BYTES, ".")


def columns(keys, version):
    numbers = random.Random(version)
    vectors = [[numbers.random() for _ in range(DIMENSIONS)] for _ in keys]
    return [keys, [version] * len(keys), [text(key, version) for key in keys], vectors]


class Client:
    def __init__(self, run, number):
        self.run, self.number, self.retry = run, number, run.retry
        first = number * KEYS_PER_CLIENT
        self.new_keys = itertools.count(first)
        self.own_keys = f"pk >= {first} and pk < {first + KEYS_PER_CLIENT}"
        self.version = 0

    def execute(self, number, step):
        self.version = number
        if step.operation == "create_collection":
            self.create_collection(step.collection, *step.arguments)
        else:
            self.apply(self.run.models[step.collection], step.operation, *step.arguments)

    def apply(self, model, operation, *arguments):
        getattr(self, operation)(model, *arguments)

    def create_collection(self, name, shards, index, properties):
        model = self.run.models.setdefault(name, Model(name, properties))
        options = {"shards_num": shards, "consistency_level": "Strong", "properties": properties, "timeout": TIMEOUT}
        with model.loading:
            if model.id is None:
                model.collection = self.retry(Collection, name, CollectionSchema(FIELDS), **options)
                model.id = self.retry(model.collection.describe, TIMEOUT)["collection_id"]
                self.run.log(f"{name} has the ID {model.id}")
                self.create_index(model, index)

    def drop_collection(self, model, last_write):
        """Drops it while it is in use."""
        self.apply(model, *last_write)
        self.retry(utility.drop_collection, model.name, TIMEOUT)
        del self.run.models[model.name]

    def create_partition(self, model, name):
        with model.loading:
            self.retry(Partition, model.collection, name, timeout=TIMEOUT)

    def drop_partition(self, model, name, last_write):
        """Drops it while it is in use."""
        with model.loading:
            self.release(model)
            self.apply(model, *last_write)
            self.retry(model.collection.drop_partition, name, timeout=TIMEOUT)
            model.drop_partition(self.number, name)
            self.compare(model)

    def create_index(self, model, kind):
        """Does not wait for the builds."""
        index = {"index_type": kind, "metric_type": "L2", "params": INDEXES[kind]}
        self.retry(model.collection.create_index, "vector", index, index_name=INDEX, sync=False, timeout=TIMEOUT)

    def replace_index(self, model, kind):
        with model.loading:
            self.release(model)
            self.retry(lambda: must(ask("DropIndex", TIMEOUT, collection_name=model.name, index_name=INDEX)))
            self.create_index(model, kind)
            self.compare(model)

    def alter(self, model, properties):
        # Milvus's own DataCoord drops the properties that a request omits, and loses the last request at a restart.
        requests = [{**model.properties, **properties}] * 2 if self.run.is_control else [properties]
        for request in requests:
            self.retry(model.collection.set_properties, request, timeout=TIMEOUT)
        model.alter(properties)

    def write(self, model, partition, version, choose_keys, send):
        """Sends requests, each with other keys, until one is acknowledged."""

        def attempt():
            # Fails while Milvus is down, which would otherwise make more and more rows uncertain.
            must(ask("DescribeCollection", TIMEOUT, collection_name=model.name).status)
            keys = choose_keys()
            change = (self.number, keys, partition, version, time.monotonic())
            model.unknown(*change)
            send(keys)
            model.acknowledged(*change)

        self.retry(attempt)

    def unused(self, count):
        return list(itertools.islice(self.new_keys, count))

    def used(self, model, partition, count):
        keys = model.writable(self.number, partition)
        chosen = random.Random(f"{self.run.seed} {self.version}").sample(keys, min(count, len(keys) // 2))
        return chosen or self.unused(1)

    def insert(self, model, partition, count):
        def send(keys):
            model.collection.insert(columns(keys, self.version), partition, **ONCE)

        self.write(model, partition, self.version, lambda: self.unused(count), send)

    def upsert(self, model, partition, count):
        def send(keys):
            model.collection.upsert(columns(keys, self.version), partition, **ONCE)

        self.write(model, partition, self.version, lambda: self.used(model, partition, count), send)

    def delete(self, model, partition, count):
        def send(keys):
            model.collection.delete(f"pk in {keys}", **ONCE)

        self.write(model, partition, ABSENT, lambda: self.used(model, partition, count), send)

    def submit(self, model, partition, keys):
        """Starts a bulk insert, and returns its task."""
        objects, names = self.run.milvus.objects, [field.name for field in FIELDS]
        file = Path(objects.staging, f"{keys[0]}.json")
        file.write_text(json.dumps({"rows": [dict(zip(names, row)) for row in zip(*columns(keys, self.version))]}))
        with self.run.importing:
            return utility.do_bulk_insert(model.name, [objects.publish(str(file))], partition, **ONCE)

    def bulk_insert(self, model, partition, count):
        def send(keys):
            task = self.run.await_import(self.submit(model, partition, keys))
            if task.state != BulkInsertState.ImportCompleted:
                raise RuntimeError(f"the bulk insert failed: {task.failed_reason}")

        self.write(model, partition, self.version, lambda: self.unused(count), send)
        # A loaded collection serves imported rows only after a delay.
        self.reload(model)

    def start_bulk_insert(self, model, partition, count):
        """Does not wait, so the partition may be dropped first. Milvus's own DataCoord would then leak the segment."""

        def attempt():
            keys = self.unused(count)
            model.unknown(self.number, keys, partition, self.version, time.monotonic())
            return self.submit(model, partition, keys)

        task = self.retry(attempt)
        if self.run.is_control:
            self.run.await_import(task)

    def flush(self, model):
        self.retry(model.collection.flush, timeout=TIMEOUT)

    def compact(self, model):
        """Waits for the index first, because only indexed segments are compacted."""
        self.retry(utility.wait_for_index_building_complete, model.name, INDEX, TIMEOUT)
        self.retry(model.collection.compact, timeout=TIMEOUT)
        self.retry(model.collection.wait_for_compaction_completed, timeout=TIMEOUT)

    def release(self, model):
        self.retry(model.collection.release, timeout=TIMEOUT)

    def reload(self, model):
        with model.loading:
            self.release(model)
            self.compare(model)

    def read(self, model):
        """Returns the client's rows, and the number of duplicates, which only a count reveals."""
        model.collection.load(**ONCE)
        rows = model.collection.query(self.own_keys, ["version", "text"], **ONCE)
        (counted,) = model.collection.query(self.own_keys, ["count(*)"], **ONCE)
        return rows, counted["count(*)"] - len(rows)

    def compare(self, model):
        with model.loading:
            rows, duplicates = self.retry(self.read, model)
        problems = model.differences(self.number, {row["pk"]: row["version"] for row in rows})
        if duplicates > 0:
            problems.append(f"{model.name}: {duplicates} rows are counted twice")
        if corrupt := [row["pk"] for row in rows if row["text"] != text(row["pk"], row["version"])]:
            problems.append(f"{model.name}: {len(corrupt)} rows have the wrong text, such as {corrupt[:3]}")
        self.run.report(problems)
