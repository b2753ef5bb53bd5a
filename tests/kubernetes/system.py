"""A store with a Kubernetes on it, and the clients that use that."""
import os
import re
import threading
import time
import traceback
from contextlib import ExitStack

from ..stores import sidecar
from .control_plane import ACCOUNTS, CLIENT, ControlPlane
from .deployments import Deployer
from .readers import Pager, Watcher
from ..stores.stores import Certificates, Quorate, own_hosts
from .writers import Writer

# Who looks after the store.
OPERATOR = "operator"
# What docs/kubernetes.md tells operators to set.
SETTINGS = {
    "quorate.etcd.watchProgressInterval": "5s",
    "quorate.access.enabled": True,
    "quorate.access.certificates": f"{CLIENT}=writer /registry/ compact_rev_key, {OPERATOR}=operator",
}
# What kubeadm sets for an etcd.
OPTIONS = ["--experimental-watch-progress-notify-interval=5s"]
WRITERS = 8
# Seconds in which the API server must have compacted what was written before.
COMPACTED = 60
# Wrong things that are shown.
SHOWN = 10


def certify(options, folder, hosts):
    """Makes certificates for all who talk to a store or an API server at these hosts."""
    return Certificates(options.quorate, os.path.join(folder, "certs"), hosts, [OPERATOR, CLIENT, ACCOUNTS], [sidecar.HOST])


def make_store(kind, options, folder, hosts, certificates):
    """Prepares a store with the settings for a Kubernetes."""
    store = kind(getattr(options, kind.name), folder, hosts, certificates, OPERATOR)
    if kind is Quorate:
        store.configure(SETTINGS)
    else:
        for member in store.members:
            member.command += OPTIONS
    return store


class System:
    def __init__(self, kind, options, folder):
        self.name = kind.name
        self.folder = os.path.join(folder, kind.name)
        os.mkdir(self.folder)
        *members, host = own_hosts(4)
        certificates = certify(options, self.folder, [*members, host])
        self.store = make_store(kind, options, self.folder, members, certificates)
        if kind is Quorate:
            self.store.sidecar = sidecar.Sidecar(self.store)
        self.kubernetes = ControlPlane(options, self.folder, host, self.store, certificates)
        self.api = self.kubernetes.api
        self.wrong = []
        # Times of acknowledged changes.
        self.times = []
        # What the clients do when they are at work.
        self.clients = []

    def __enter__(self):
        with ExitStack() as running:
            for part in filter(None, (self.store, self.store.sidecar, self.kubernetes)):
                running.enter_context(part)
            self.running = running.pop_all()
        return self

    def __exit__(self, *_):
        self.running.close()

    def tell(self, wrong):
        self.wrong.append(wrong)
        if len(self.wrong) <= SHOWN:
            print(f"{self.name}: {wrong}", flush=True)

    def prepare(self):
        """Makes the clients, and what they find."""
        self.writers = [Writer(self.api, f"writer-{number}", self.tell, self.times) for number in range(WRITERS)]
        self.watcher, self.pager = Watcher(self.api, self.tell), Pager(self.api, self.tell)
        self.deployer = Deployer(self.api, self.tell)
        self.clients = [*self.writers, self.watcher, self.pager, self.deployer]

    def finish(self):
        """Compares what is there in the end with what must be."""
        for client in self.clients:
            client.finish()
        self.until_compacted()

    def until_compacted(self):
        """Waits until the store has forgotten what it has now."""
        first = {"key": "AA==", "range_end": "AA==", "limit": 1}
        host = self.store.hosts[0]
        revision = self.store.ask(host, "kv/range", **first)["header"]["revision"]
        deadline = time.monotonic() + COMPACTED
        while self.store.ask(host, "kv/range", revision=revision, **first) or not self.store.ask(host, "kv/range", **first):
            if time.monotonic() > deadline:
                self.tell(f"history was not compacted for {COMPACTED} s")
                return
            time.sleep(1)

    def cached_lists(self):
        """How many lists of objects the API server answered from its cache, after it asked how far the store is."""
        metrics = self.api.text("GET", "/metrics").decode()
        found = re.findall(r"^apiserver_watch_cache_consistent_read_total\{(.*)\} (\d+)", metrics, re.MULTILINE)
        labels = ('fallback="false"', 'resource="configmaps"', 'success="true"')
        return sum(int(count) for told, count in found if all(label in told for label in labels))


class AtWork:
    """Within a `with`, each client repeats its step."""

    def __init__(self, system):
        self.tell = system.tell
        self.over = threading.Event()
        self.threads = [threading.Thread(target=self.repeat, args=(client,), daemon=True) for client in system.clients]

    def __enter__(self):
        for thread in self.threads:
            thread.start()

    def __exit__(self, *_):
        self.over.set()
        for thread in self.threads:
            thread.join()

    def repeat(self, client):
        while not self.over.is_set():
            try:
                client.step()
            except Exception:
                self.tell(f"a client ended: {traceback.format_exc()}")
                return
            self.over.wait(client.PAUSE)
