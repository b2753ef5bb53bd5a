"""Quorate's own commands and data node need no sidecar when the leader's host goes silent."""
import os
import tempfile
import time

from .host_loss import FAULTS
from .objects import Directory
from ..stores.processes import Process
from ..stores.stores import PATIENCE, Quorate, is_ready

SAMPLE = "tests/data/sample.parquet"


def lose_leaders(options, directory):
    """Returns what is wrong. Every command must succeed within its default timeout."""
    directory = tempfile.mkdtemp(prefix="own-clients-", dir=directory)
    store, objects = Quorate(options.quorate, directory), Directory(directory)
    store.configure(objects.replica_settings())
    command = [store.binary, "datanode", f"--endpoints={store.client_endpoints()}", f"--object-store={objects.url}"]
    node = Process(command, os.path.join(directory, "datanode.log"))

    def node_ids():
        return [each["id"] for each in store.run("nodes", "list")]

    with store:
        node.start()
        try:
            node.until_ready("the data node", node_ids, PATIENCE)
            before = node_ids()
            for name, fault in FAULTS.items():
                with fault(store, store.leader()):
                    began = time.monotonic()
                    store.run("ingest", SAMPLE, f"--collection={name}", "--create")
                    print(f"  leader {name}: a new collection has its rows after {time.monotonic() - began:.1f} s", flush=True)
                    store.run("flush", f"--collection={name}", "--wait")
                    store.run("verify", SAMPLE, f"--collection={name}")
                    time.sleep(max(0, began + options.silence - time.monotonic()))
                store.until("is ready", is_ready)
            return [] if node_ids() == before else ["the data node has lost its registration"]
        finally:
            node.kill()
