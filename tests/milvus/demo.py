"""Runs Milvus with sample rows on three replicas that are its etcd and its DataCoord.

Start it with scripts/milvus.sh, which handles signals and removes the directory.
"""
import argparse
import logging
import os
import shlex
import socket
import sys
import threading
import time

from . import sample
from .keys import BATCH
from .objects import Directory
from ..stores.polling import until
from .server import STANDALONE, Milvus
from .setups import FOLLOW
from ..stores.sidecar import Sidecar
from ..stores.stores import CLIENT, Quorate
from .trial import read_back
from .writers import Writers

DEFAULT_PORT = 19530
# Inserts that must be acknowledged before the leader is killed, and again after it.
INSERTS = 50
# Seconds that these may take.
PATIENCE = 60
STARTED = time.monotonic()


def say(stage, *lines):
    print(f"{time.monotonic() - STARTED:6.1f} s  {stage:<9}" + ("\n" + " " * 19).join(lines), flush=True)


def fail(message):
    """Exits at once, from any thread. The kernel then kills Milvus and the replicas."""
    print(f"error: {message}", file=sys.stderr, flush=True)
    os._exit(1)


def is_free(port):
    try:
        socket.create_server(("", port)).close()
        return True
    except OSError:
        return False


def watch(store, milvus):
    """Reports each process that exits, and fails when Milvus, the sidecar or the quorum is lost."""
    names = {member: f"replica {host}" for host, member in zip(store.hosts, store.members)}
    names[milvus.processes[0]] = "Milvus"
    names[store.sidecar.process] = "the sidecar"
    while True:
        exited = [(process, child) for process in names if (child := process.running) and child.poll() is not None]
        time.sleep(0.1)
        for process, child in exited:
            # By now, Process.kill has cleared a child that this program killed.
            if process.running is not child:
                continue
            code = child.returncode
            how = f"was killed by signal {-code}" if code < 0 else f"exited with status {code}"
            message = f"{names.pop(process)} {how}; its log is {process.log}"
            if process not in store.members:
                fail(message)
            if len(names.keys() & store.members) < 2:
                fail(f"the quorum is lost: {message}")
            say("warning", message, "the other two replicas continue")


def leader_host(store):
    return store.hosts[store.members.index(store.leader())]


def show_addresses(store, milvus, directory):
    code = (
        f'from pymilvus import MilvusClient; client = MilvusClient("http://127.0.0.1:{milvus.port}"); '
        f'print(client.query("{sample.NAME}", "id < 3", output_fields=["package"]))'
    )
    print(
        f"""
Milvus    127.0.0.1:{milvus.port}
console   http://{store.hosts[0]}:{CLIENT}/
logs      {directory}/*.log and {milvus.processes[0].log}

In another terminal:

  {shlex.quote(sys.executable)} -i -c {shlex.quote(code)}

  export PATH={shlex.quote(os.path.dirname(store.binary))}:"$PATH"
  export QUORATE_ENDPOINTS={",".join(f"{host}:{CLIENT}" for host in store.hosts)}
  export ETCDCTL_ENDPOINTS={",".join(store.endpoints)}
  quorate status
  quorate segments list --collection {sample.NAME}
  etcdctl get --prefix --keys-only by-dev/meta/session

Press Ctrl-C to stop everything and delete the data.""",
        flush=True,
    )


def wait_for_inserts(writers, when):
    wanted = len(writers.inserts) + INSERTS
    try:
        until(lambda: len(writers.inserts) >= wanted, "inserts", PATIENCE, 0.05)
    except TimeoutError:
        fail(f"Milvus acknowledged fewer than {INSERTS} inserts in {PATIENCE} s {when}")


def kill_leader(store, milvus):
    with Writers(everything=False, changes=False) as writers:
        wait_for_inserts(writers, "before the leader was killed")
        host = leader_host(store)
        store.members[store.hosts.index(host)].kill()
        say("kill", f"SIGKILL to the leader, {host}, under continuous inserts")
        wait_for_inserts(writers, "after the leader was killed")
    gap = max(after - before for before, after in zip(writers.inserts, writers.inserts[1:]))
    say("failover", f"{leader_host(store)} is the leader; longest gap between acknowledged inserts: {gap:.2f} s")
    missing, surplus = read_back(milvus, writers)
    missing, surplus = max(missing, writers.missing), max(surplus, writers.surplus)
    rows = len(writers.keys.inserted) * BATCH
    say("count", f"{rows} acknowledged rows: {missing} missing, {surplus} duplicated, also after a flush and reload")
    if missing or surplus:
        fail("Milvus does not have every acknowledged row exactly once")
    if milvus.ended:
        fail(f"Milvus exited; its log is {milvus.processes[0].log}")


def run(options):
    store = Quorate(options.quorate, options.directory)
    objects = Directory(options.directory)
    store.sidecar = sidecar = Sidecar(store)
    store.coordinate({**objects.replica_settings(), **sidecar.replica_settings()})
    port = DEFAULT_PORT if is_free(DEFAULT_PORT) else None
    home = os.path.join(options.directory, "milvus")
    milvus = Milvus(options.programs, home, sidecar.endpoints, objects, STANDALONE, FOLLOW, port)
    watcher = threading.Thread(target=watch, args=(store, milvus), daemon=True)
    watcher.start()
    with store, sidecar:
        say("replicas", f"{', '.join(store.hosts)}; the leader is {leader_host(store)}")
        say("sidecar", f"etcd at {sidecar.endpoints[0]}, the DataCoord at {sidecar.datacoord}")
        with milvus:
            where = f"port {milvus.port}" + ("" if port else f" ({DEFAULT_PORT} is in use)")
            exposure = "Milvus listens on all network interfaces, without authentication"
            say("Milvus", f"standalone on {where}, with the replicas as its etcd and its DataCoord", exposure)
            sample.search(sample.load(say), say)
            if options.demo:
                kill_leader(store, milvus)
            else:
                show_addresses(store, milvus, options.directory)
                watcher.join()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--programs", required=True, help="directory with Milvus and its libraries")
    parser.add_argument("--directory", required=True, help="empty directory for data and logs")
    parser.add_argument("--demo", action="store_true", help="kill the leader under inserts, count the rows, and exit")
    options = parser.parse_args()
    # pymilvus logs every retry.
    logging.disable(logging.CRITICAL)
    try:
        run(options)
    except Exception as error:
        fail(f"{type(error).__name__}: {error}")


if __name__ == "__main__":
    main()
