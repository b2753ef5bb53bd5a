"""Follows both procedures of docs/copies.md, with volume snapshots that are taken under load."""
import os
import shutil
import subprocess
import time

from minio.commonconfig import CopySource
from pymilvus import Collection, connections

from .lost_disks import SESSIONS, back_up
from .objects import BUCKET
from ..stores.polling import until
from ..stores.restore import PROMISE
from .server import STANDALONE, Milvus
from .setups import FOLLOW
from ..stores.stores import CLIENT, PEER, Quorate, listens, own_hosts
from .trial import judge
from .writers import DIMENSIONS, Writers

STAGING = "staging"


def directory(store, host):
    return os.path.join(store.folder, f"{store.name}-{host}")


def snapshot(process, *paths):
    process.freeze()
    subprocess.run(["cp", "-a", *paths], check=True)
    process.thaw()


def restore_from(store, milvus, saved):
    first, *others = store.hosts
    for process in store.members + milvus.processes:
        process.kill()
    for host in store.hosts:
        shutil.rmtree(directory(store, host))
    os.rename(saved, directory(store, first))
    recovered = store.run("recover", f"--config={store.settings}", f"--data-dir={directory(store, first)}")
    for member in store.members:
        member.start()
    store.until("runs", lambda host: listens(host, CLIENT))
    for host in others:
        store.run("member", "add", f"{host}:{PEER}={host}:{CLIENT}")
    store.run("check", "--full")
    store.sidecar.restart()
    store.run("check", "--objects")
    store.run("gc", "adopt", f"--from={recovered['old_cluster_id']}", "--force")
    until(lambda: not any(map(store.read, SESSIONS)))
    milvus.start()


def count_in_staging(store, milvus):
    """Makes a staging copy, adds a row there, and drops the collection. Returns how many rows it had."""
    home, objects = os.path.join(store.folder, STAGING), milvus.objects
    os.makedirs(os.path.join(home, "milvus"))
    staging = Quorate(store.binary, home, own_hosts(1))
    (host,), (replica,) = staging.hosts, staging.members
    snapshot(store.members[1], directory(store, store.hosts[1]), f"{home}/copy")
    queue = milvus.settings["rocksmq.path"]
    snapshot(milvus.processes[0], queue, f"{queue}_meta_kv", f"{home}/milvus")
    objects.client.make_bucket(STAGING)
    for path in objects.list(objects.root):
        if not path.endswith("quorate_clock"):
            objects.client.copy_object(STAGING, path, CopySource(BUCKET, path))
    restored = staging.run(
        *f"snapshot restore {home}/copy --drill --set quorate.cluster.ignoreBackup=true --name a".split(),
        f"--data-dir={directory(staging, host)}",
        f"--initial-cluster=a={host}:{PEER}={host}:{CLIENT}",
    )
    staging.coordinate({**objects.replica_settings(), "quorate.objectStore.url": f"s3://{STAGING}/{objects.root}"})
    own = {**FOLLOW, "minio.bucketName": STAGING, "localStorage.path": f"{home}/cache"}
    connections.disconnect("default")
    try:
        replica.start()
        staging.until_writable()
        until(lambda: not any(map(staging.read, SESSIONS)))
        staging.run("gc", "adopt", f"--from={restored['snapshot_cluster_id']}", "--force")
        with Milvus(milvus.programs, f"{home}/milvus", staging.endpoints, objects, STANDALONE, own):
            rows = Collection("rows")
            rows.insert([[-1], [[0.5] * DIMENSIONS]], timeout=60)
            rows.flush(timeout=60)
            rows.release(timeout=60)
            rows.load(timeout=120)
            count = rows.query("", output_fields=["count(*)"], timeout=60)[0]["count(*)"]
            rows.drop(timeout=60)
            return count
    finally:
        replica.kill()
        milvus.until_it_answers()


def use_volume_snapshots(store, milvus):
    """Returns what is wrong."""
    back_up(store, milvus.objects)
    saved = os.path.join(store.folder, "saved")
    with Writers(everything=True) as writers:
        until(lambda: writers.flushes > 1)
        snapshot(store.members[0], directory(store, store.hosts[0]), saved)
        until(lambda: writers.flushes > 3 and writers.keys.deleted)
    time.sleep(PROMISE)
    restore_from(store, milvus, saved)
    staged = count_in_staging(store, milvus)
    missing, surplus = judge(*writers.read_again())
    count, files = writers.counted(60), store.run("check", "--objects")["files"]
    print(f"production has {count} rows in {files} files: {missing} missing, {surplus} surplus; staging had {staged}", flush=True)
    problems = [f"production has the alarm {name}" for name in store.alarms()]
    if missing or surplus or staged != count + 1:
        problems.append("rows are missing, doubled or not deleted")
    return problems
