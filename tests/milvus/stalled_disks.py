"""Every disk of the store stalls for much longer than Milvus's sessions live. strace delays the syncs."""
import os
import subprocess
import time

from .setups import STALLED, run
from .trial import judge
from .writers import Writers

SECONDS = 40


def stall(store, milvus):
    """Returns what is wrong."""
    syncs = "fsync,fdatasync"
    log = os.path.join(store.folder, "strace.log")
    command = ["strace", "-f", "-qq", "-o", log, f"--trace={syncs}", f"--inject={syncs}:delay_enter={2 * SECONDS}s"]
    with Writers(everything=False) as writers:
        time.sleep(5)
        tracer = subprocess.Popen(command + [f"--attach={member.running.pid}" for member in store.members])
        began = time.monotonic()
        time.sleep(SECONDS)
        # The syncs continue when it is gone.
        tracer.kill()
        tracer.wait()
        if any(began + 5 < at < began + SECONDS for at in writers.changes):
            raise RuntimeError("metadata was written during the stall, so strace has not delayed the syncs")
        time.sleep(20)
    if any(process.has_ended() for process in milvus.processes):
        return ["Milvus exited"]
    if writers.inserts[-1] < began + SECONDS:
        return ["Milvus accepts no inserts afterwards"]
    return ["rows are missing or doubled"] if any(judge(*writers.read_again())) else []


def stall_disks(options, folder):
    """Returns what is wrong with Quorate. etcd's outcome is only shown."""
    problems = []
    for name, setup in STALLED.items():
        found = run(name, options, folder, stall)
        print(f"{setup.told}, all disks stalled for {SECONDS} s: {', '.join(found) or 'it kept running'}", flush=True)
        if setup.store.name == "quorate":
            problems += found
    return problems
