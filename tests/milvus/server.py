"""An unmodified Milvus, in one process or in several, whose metadata is in a store behind etcd's API."""
import itertools
import os
import random
import socket
import time
from contextlib import ExitStack

from pymilvus import connections, utility

from ..stores import network
from .client import nodes
from ..stores.processes import Process
from .settings import write_settings

# Seconds until Milvus must answer.
PATIENCE = 180
# Seconds for which nobody may ask Milvus for its nodes, so that it looks at them again.
STALE = 6
PARTS = ["rootCoord", "proxy", "queryCoord", "queryNode", "indexNode", "dataCoord", "dataNode"]
LISTENERS = [f"{part}.port" for part in PARTS] + ["proxy.internalPort"]
# Ports that neither outgoing connections nor other tests use.
PORTS = range(30200, 32700)

# The roles of a Milvus's processes. One data node can take over the other's channels.
STANDALONE = ["standalone"]
CLUSTER = ["rootcoord", "querycoord", "proxy", "querynode", "indexnode", "datanode", "datanode"]
CLUSTER_AND_DATACOORD = [*CLUSTER, "datacoord"]
# One DataCoord is active, and the other one waits for its end.
CLUSTER_AND_DATACOORDS = [*CLUSTER_AND_DATACOORD, "datacoord"]


def free_ports(count):
    """Ports that are free at every address: Milvus listens at all of them."""
    with ExitStack() as probes:
        ports = []
        for port in random.sample(PORTS, len(PORTS)):
            probe = probes.enter_context(socket.socket())
            try:
                probe.bind(("", port))
            except OSError:
                continue
            ports.append(port)
            if len(ports) == count:
                return ports
    raise RuntimeError(f"there are no {count} free ports from {PORTS[0]} to {PORTS[-1]}")


class Milvus:
    """`programs` has the unpacked server. Its settings are the package's, but for addresses, folders and `settings`."""

    def __init__(self, programs, folder, endpoints, objects, roles, settings, port=None):
        self.programs, self.folder, self.roles = programs, folder, roles
        # The port for clients; by default, any free one.
        self.port = port
        self.objects = objects
        self.settings = {
            "etcd.endpoints": ",".join(endpoints),
            "etcd.use.embed": False,
            **objects.milvus_settings(),
            "rocksmq.path": os.path.join(folder, "rocksmq"),
            "log.file.rootPath": "",
            **{f"{part}.ip": network.local for part in PARTS},
            **settings,
        }
        # Processes by the ports at which they can listen, and these settings by the folder of each process's settings.
        self.at, self.listeners = {}, {}
        ports = free_ports(len(roles) * (len(LISTENERS) + 1))
        self.processes = [self.process(number, role, ports) for number, role in enumerate(roles)]
        # Each data node in turn.
        self.data_nodes = itertools.cycle([self.processes[at] for at, role in enumerate(roles) if role == "datanode"])
        # Roles of processes that ended by themselves, and were started again.
        self.ended = []

    def process(self, number, role, ports):
        """Prepares one, and takes its ports from the free ones."""
        folder = os.path.join(self.folder, f"{role}-{number}")
        own = {listener: ports.pop() for listener in LISTENERS}
        if role in ("standalone", "proxy"):
            self.port = own["proxy.port"] = self.port or own["proxy.port"]
        self.listeners[os.path.join(folder, "configs")] = own
        write_settings(os.path.join(folder, "configs"), {**self.settings, **own})
        # Its libraries write there.
        os.mkdir(os.path.join(folder, "logs"))
        variables = {
            **os.environ,
            "LD_LIBRARY_PATH": self.programs,
            "MILVUSCONF": os.path.join(folder, "configs"),
            "METRICS_PORT": str(ports.pop()),
        }
        # Two of the same role need different aliases.
        command = [os.path.join(self.programs, "milvus"), "run", role, "-alias", str(number)]
        process = Process(command, os.path.join(folder, "milvus.log"), cwd=folder, env=variables)
        self.at.update(dict.fromkeys(own.values(), process))
        return process

    def change(self, settings):
        """Changes the settings of every process. Most of them count when it starts again."""
        self.settings.update(settings)
        for folder, own in self.listeners.items():
            write_settings(folder, {**self.settings, **own})

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_):
        self.kill()

    def start(self):
        for process in self.processes:
            process.start()
        self.until_it_answers()

    def kill(self):
        connections.disconnect("default")
        # With loaded collections it does not end on SIGTERM.
        for process in self.processes:
            process.kill()

    def until_it_answers(self):
        """Waits until it knows of all its nodes. One DataCoord is active, whoever it is."""
        roles = [part.lower() for part in PARTS] if self.roles == STANDALONE else self.roles
        wanted = sorted([role for role in roles if role != "datacoord"] + ["datacoord"])
        deadline = time.monotonic() + PATIENCE
        while True:
            try:
                connections.connect(host="127.0.0.1", port=self.port, user="root", password="Milvus", timeout=5)
                utility.list_collections(timeout=5)
                found = nodes(timeout=5)
            except Exception as error:
                found = error
            if found == wanted:
                return
            connections.disconnect("default")
            if any(process.has_ended() for process in self.processes) or time.monotonic() > deadline:
                raise RuntimeError(f"Milvus does not answer, or lacks nodes: {found}")
            time.sleep(STALE if isinstance(found, list) else 0.2)

    def keep_up(self, until):
        """Starts again whatever has ended by itself, up to a point in time."""
        while True:
            for role, process in zip(self.roles, self.processes):
                if process.has_ended():
                    self.ended.append(role)
                    process.start()
            if time.monotonic() >= until:
                return
            time.sleep(0.05)
