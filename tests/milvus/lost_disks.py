"""Every replica's disk is lost while Milvus inserts, deletes, flushes and compacts. The backup is in Milvus's bucket."""
import os
import time

from .objects import ACCESS_KEY, BUCKET, SECRET_KEY
from ..stores.polling import until
from ..stores.restore import PROMISE, enable_backup, kill_leader, restore
from .trial import judge
from .writers import Writers

TARGET = f"s3://{BUCKET}/quorate-backup"
SESSIONS = [f"by-dev/meta/session/{role}" for role in ("rootcoord", "querycoord")]


def back_up(store, objects):
    settings = objects.replica_settings()
    del settings["quorate.objectStore.url"]
    enable_backup(store, {**settings, "quorate.snapshot.target": TARGET, "quorate.snapshot.schedule": "30s"})
    os.environ.update(
        QUORATE_S3_ENDPOINT=settings["quorate.objectStore.endpoint"],
        QUORATE_S3_ACCESS_KEY=ACCESS_KEY,
        QUORATE_S3_SECRET_KEY=SECRET_KEY,
        QUORATE_S3_ALLOW_HTTP="true",
    )


def lose_disks(store, milvus, deletes=True):
    """Returns what is wrong."""
    back_up(store, milvus.objects)
    with Writers(everything=True, deletes=deletes) as writers:
        keys = writers.keys
        for _ in range(2):
            time.sleep(10)
            kill_leader(store)
        until(lambda: writers.flushes > 2 and writers.compactions and (keys.deleted or not deletes))
        promised = list(keys.inserted), set(keys.deleted)
        time.sleep(PROMISE)
        writers.ended.set()
        for process in store.members + milvus.processes:
            process.kill()
        restore(store, TARGET)
        store.sidecar.restart()
        until(lambda: not any(map(store.read, SESSIONS)))
        for process in milvus.processes:
            process.start()
        milvus.until_it_answers()
    keys.inserted, keys.deleted = promised
    missing, surplus = judge(*writers.read_again())
    print(f"{writers.counted(60)} rows after the restore and a reload: {missing} missing, {surplus} surplus", flush=True)
    if store.run("status", "--serving")["data_nodes"]:
        print(f"{store.run('check', '--objects')['files']} files are there", flush=True)
    return [f"{missing} rows are missing, and {surplus} are doubled or not deleted"] if missing or surplus else []
