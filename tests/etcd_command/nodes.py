"""Members whose flags a test chooses. etcd and Quorate can each run a member, from the same command line."""
import json
import urllib.request
from pathlib import Path

from .commands import TIMEOUT, attempt, failure, output
from ..stores.network import loopback_hosts
from ..stores.polling import until
from ..stores.processes import Process
from ..stores.stores import ETCD, PEER


class Node(Process):
    """`flags` has no dashes in front of the names. `client_options` are what etcdctl needs to use this member."""

    def __init__(self, programs, directory, name, host, scheme):
        super().__init__([], Path(directory, f"{name}.log"), cwd=directory)
        self.programs, self.name, self.host = programs, name, host
        self.data_dir = Path(directory, name)
        self.url, self.peer_url = f"{scheme}://{host}:{ETCD}", f"{scheme}://{host}:{PEER}"
        self.client_options = []
        self.flags = {
            "name": name,
            "data-dir": self.data_dir,
            "listen-client-urls": self.url,
            "advertise-client-urls": self.url,
            "listen-peer-urls": self.peer_url,
            "initial-advertise-peer-urls": self.peer_url,
            "initial-cluster": f"{name}={self.peer_url}",
        }

    def command_line(self, program):
        return [program, *(f"--{name}={value}" for name, value in self.flags.items())]

    def launch(self, program):
        self.command = self.command_line(program)
        self.start()

    def serve(self, program):
        self.launch(program)
        self.until_serving()

    def until_serving(self):
        read = self.etcdctl("--dial-timeout=1s", "--command-timeout=2s", "get", "any")
        self.until_ready(self.name, lambda: attempt(*read)[0] == 0, 5 * TIMEOUT)

    def rejection(self, program):
        """The output of a start that must fail."""
        return failure(*self.command_line(program))

    def until_logged(self, text):
        until(lambda: text in self.log.read_text(), f"`{text}` in {self.log}", TIMEOUT, 0.02)

    def etcdctl(self, *words):
        return [self.programs.etcdctl, f"--endpoints={self.url}", *self.client_options, *words]

    def ctl(self, *words):
        return output(*self.etcdctl(*words))

    def json(self, *words):
        return json.loads(self.ctl("--write-out=json", *words))

    def version(self):
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"{self.url}/version", timeout=TIMEOUT) as response:
            return response.read().decode()

    def get(self, key):
        return self.ctl("get", key, "--print-value-only")

    def keys(self, prefix=""):
        """The keys with their values, revisions, versions and leases."""
        return self.json(f"--command-timeout={TIMEOUT}s", "get", "--prefix", prefix).get("kvs", [])

    def hand_back(self, *options):
        return [self.programs.quorate, "migrate", "etcd", "--hand-back", str(self.data_dir), *options]

    def use_certificates(self, certificates, client):
        """Requires certificates from clients and peers, as kubeadm does."""
        certificates.issue(self.name, self.name, [self.host, "127.0.0.1"])
        for prefix in ("", "peer-"):
            self.flags[f"{prefix}cert-file"], self.flags[f"{prefix}key-file"] = certificates.of(self.name)
            self.flags |= {f"{prefix}trusted-ca-file": certificates.ca, f"{prefix}client-cert-auth": "true"}
        self.client_options = certificates.etcdctl_options(client)


class Nodes:
    """Gives each node an address of its own, and kills all of them at the end."""

    def __init__(self, programs, directory):
        self.programs, self.directory = programs, directory
        self.hosts = iter(loopback_hosts(32))
        self.all = []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for node in self.all:
            node.kill()

    def one(self, name, scheme="http"):
        self.all.append(Node(self.programs, self.directory, name, next(self.hosts), scheme))
        return self.all[-1]

    def cluster(self, name, size=3, scheme="http"):
        nodes = [self.one(f"{name}{number}", scheme) for number in range(size)]
        for node in nodes:
            node.flags["initial-cluster"] = ",".join(f"{each.name}={each.peer_url}" for each in nodes)
        return nodes


def serve_all(nodes, program):
    for node in nodes:
        node.launch(program)
    for node in nodes:
        node.until_serving()
