"""The faults of the model test. They run in the main thread, because a process dies with the thread that started it."""
import queue
import random
import threading
from contextlib import contextmanager

from pymilvus import BulkInsertState, utility

from .model_client import TIMEOUT
from .stored import Metadata

OF_STANDALONE = [["kill_leader", "kill_leader", "kill_milvus"]]
OF_CLUSTER = [["kill_leader", "kill_leader", "kill_milvus", "kill_data_node", "kill_data_node"], ["scale_in"]]


def check_imports_dispatched():
    for task in utility.list_bulk_insert_tasks(timeout=TIMEOUT):
        if task.state == BulkInsertState.ImportPending:
            raise RuntimeError(f"bulk insert {task.task_id} is pending")


class Faults:
    def __init__(self, run):
        self.run, self.store, self.milvus = run, run.store, run.milvus
        self.random = random.Random(run.seed)
        self.requests = queue.Queue()
        self.data_nodes = [each for role, each in zip(self.milvus.roles, self.milvus.processes) if role == "datanode"]

    def request(self, name):
        """Returns when the fault begins, so that it hits the caller's next steps."""
        begun = threading.Event()
        self.requests.put((name, begun))
        while not (begun.wait(1) or self.run.aborted.is_set()):
            pass

    def serve(self):
        """Executes a requested fault, if there is one."""
        try:
            name, begun = self.requests.get(timeout=0.2)
        except queue.Empty:
            return
        begun.set()
        getattr(self, name)()
        self.run.log(f"{name} is over")

    @contextmanager
    def without_imports(self):
        """RootCoord cleans up after an interrupted bulk insert only every five minutes, which is not configurable."""
        with self.run.importing:
            self.run.await_imports()
            yield

    def kill_leader(self):
        # Milvus's own DataCoord stops serving permanently if an etcd election interrupts the move of a channel.
        if self.run.is_control:
            return
        # RootCoord loses track of a bulk insert if the etcd write that records its dispatch fails.
        with self.run.importing:
            self.run.retry(check_imports_dispatched)
            leader = self.store.leader()
            leader.kill()
        self.store.leader()
        leader.start()
        self.store.until_writable()

    def kill_milvus(self):
        with self.without_imports():
            for process in self.milvus.processes:
                process.kill()
            self.run.log("Milvus is down")
            self.milvus.kill()
            self.revoke_sessions()
            self.milvus.start()

    def revoke_sessions(self):
        """Saves the wait for their expiry."""
        for key, entry in Metadata(self.store).entries("session/").items():
            is_quorate = key in ("session/datacoord", "session/indexcoord") and not self.run.is_control
            if entry.lease and not is_quorate:
                self.store.ask(self.store.hosts[0], "lease/revoke", ID=entry.lease)

    def kill_data_node(self):
        node = self.random.choice(self.data_nodes)
        with self.without_imports():
            before = self.data_node_sessions()
            node.kill()
            node.start()

            def is_replaced():
                sessions = self.data_node_sessions()
                return sessions != before and len(sessions) == len(before)

            node.until_ready("a data node", is_replaced, self.run.patience)

    def data_node_sessions(self):
        return Metadata(self.store).entries("session/datanode").keys()

    def scale_in(self):
        """Stops all data nodes but one with SIGTERM."""
        with self.without_imports():
            for node in self.random.sample(self.data_nodes, len(self.data_nodes) - 1):
                node.stop(self.run.patience)
