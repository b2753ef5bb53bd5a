"""Follows the manual's restore procedures, with TLS, roles, an encrypted backup on MinIO, and Milvus."""
import contextlib
import datetime
import functools
import json
import time

import grpc
from pymilvus import Collection, MilvusException, connections

from . import manual
from ..stores import polling
from .containers import PATIENCE
from .engine import Engine
from ..milvus.writers import DIMENSIONS, collection

ROWS = 1000
DATA = "/var/lib/quorate"


class Operator:
    def __init__(self, deployment):
        self.deployment, self.engine = deployment, deployment.engine

    def run(self, *command):
        return self.engine.running[self.deployment.replicas[0]].run(*command)

    def status(self):
        return json.loads(self.run("quorate", "status", "--output=json").stdout or "{}")

    def etcdctl(self, *words):
        done = self.run("etcdctl", f"--endpoints={self.deployment.sidecar}:2379", *words)
        assert done.returncode == 0, done.stderr
        return done.stdout.split()

    def wait_for_backup(self):
        index = max(each["applied_index"] for each in self.status()["replicas"])
        self.engine.until("the backup", lambda: (self.status()["backup"] or {}).get("restorable_index", 0) >= index, every=0.5)
        assert self.status()["backup"]["encrypted"]

    def lose_volumes(self, names):
        lost = [self.engine.running[name] for name in names]
        self.engine.delete(*names, signal="SIGKILL")
        for container in lost:
            container.empty_volume(DATA)
            self.engine.create(container.spec, self.deployment.options)

    def connect(self):
        connections.disconnect("default")
        connections.connect(host=self.engine.running["milvus"].host, port=19530, timeout=5)

    def insert(self, first):
        rows, keys = Collection("rows"), list(range(first, first + ROWS))
        rows.insert([keys, [[float(key)] * DIMENSIONS for key in keys]], timeout=PATIENCE, retry_times=0)
        rows.flush(timeout=PATIENCE)

    def check(self, what, keys, rows):
        """Milvus must return by its restart policy alone, have its rows, and flush new ones."""

        def count():
            self.engine.running["milvus"].restart_if_exited()
            with contextlib.suppress(MilvusException, grpc.RpcError):
                self.connect()
                return Collection("rows", timeout=5).query("", output_fields=["count(*)"], timeout=5)

        began = time.monotonic()
        counted = polling.until(count, "Milvus to serve again", 2 * PATIENCE, 1)[0]["count(*)"]
        seconds = time.monotonic() - began
        assert counted == rows, f"Milvus has {counted} rows instead of {rows}"
        found = self.etcdctl("get", "--prefix", "--keys-only", "test/")
        assert found == keys, found
        self.insert(rows)
        self.deployment.finish()
        print(f"{self.deployment.heading}, {what}: exactly the keys, and all {rows} rows after {seconds:.0f} s", flush=True)


def run(kind, options, directory):
    with Engine(directory) as engine, contextlib.ExitStack() as stack:
        stack.callback(connections.disconnect, "default")
        deployment = kind(engine, options)
        deployment.start()
        operator = Operator(deployment)
        all_lost, go_back = manual.blocks("docs/restore.md", kind.heading)
        operator.connect()
        rows = collection("rows")
        rows.create_index("v", {"index_type": "FLAT", "metric_type": "L2", "params": {}}, timeout=PATIENCE)
        rows.load(timeout=PATIENCE)
        operator.insert(0)
        operator.etcdctl("put", "test/a", "1")
        operator.wait_for_backup()

        operator.lose_volumes(kind.replicas)
        advice = engine.until("the advice", lambda: [it for it in str(operator.status()).split("`") if "--into" in it], every=0.5)
        assert all(f" {command}\n" in all_lost for command in advice), advice
        assert deployment.follow(all_lost) == 2
        operator.check("all volumes lost", ["test/a"], ROWS)

        operator.etcdctl("put", "test/b", "1")
        moment = datetime.datetime.now(datetime.UTC).isoformat()
        operator.etcdctl("del", "test/a")
        operator.etcdctl("put", "test/c", "1")
        operator.wait_for_backup()
        old = operator.status()["cluster_id"]
        deployment.follow(go_back, TIME=moment, OLD=old)
        for name in kind.replicas:
            deployment.execute(name, ["sh", "-c", f"quorate inspect $QUORATE_DATADIR/before-recovery-{old}"])
        operator.check("back in time", ["test/a", "test/b"], 2 * ROWS)

        if kind is manual.Chart:
            operator.wait_for_backup()
            old = operator.status()["cluster_id"]
            operator.lose_volumes(kind.replicas[::2])
            deployment.follow(manual.blocks("docs/helm.md", "Lost volumes")[0].replace("=ID", f"={old}"))
            operator.check("lost quorum", ["test/a", "test/b"], 3 * ROWS)


CASES = {"chart-restore": functools.partial(run, manual.Chart), "compose-restore": functools.partial(run, manual.Compose)}
