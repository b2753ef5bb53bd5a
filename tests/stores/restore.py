"""Continuous backup of Quorate's replicas, and their restore after the loss of every disk."""
import json
import shutil
import time

from .stores import CLIENT, PEER

# Writes that were acknowledged this many seconds before the loss must be restored.
PROMISE = 5


def enable_backup(store, settings):
    """Adds settings, which name the target, by a rolling restart."""
    with open(store.settings) as file:
        store.configure({**json.load(file), **settings})
    store.restart()


def kill_leader(store):
    leader = store.leader()
    leader.kill()
    time.sleep(1)
    leader.start()


def restore(store, target):
    """Deletes the directories of the killed replicas, and restores them as docs/restore.md says."""
    members = ",".join(f"{host}={host}:{PEER}={host}:{CLIENT}" for host in store.hosts)
    until = []
    for host in store.hosts:
        directory = store.data_dir(host)
        shutil.rmtree(directory)
        own = [f"--data-dir={directory}", f"--name={host}", f"--initial-cluster={members}"]
        until = [f"--until={store.run('snapshot', 'restore', target, *own, *until)['index']}"]
    for member in store.members:
        member.start()
    store.until_writable()
