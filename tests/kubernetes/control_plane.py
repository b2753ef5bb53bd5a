"""A Kubernetes without machines: its API server, controllers and scheduler on a store behind etcd's API."""
import json
import os
import time

from .api import UNANSWERED, Api, Refused
from ..stores.processes import Process

# Port of the API server.
PORT = 53443
# Seconds in which it must be ready.
PATIENCE = 120
# The caller of this test, of the controllers and of the scheduler.
TOKEN = "kubernetes-test"
# Whose certificate the store sees. The other one signs the tokens of service accounts.
CLIENT, ACCOUNTS = "kube-apiserver", "service-accounts"
# How often the API server compacts the store's history. Its default is 5 minutes.
COMPACTION = "10s"


class ControlPlane:
    """`host` is an address of its own. `certificates` are also those of the store."""

    def __init__(self, options, folder, host, store, certificates):
        self.programs, self.folder = options.programs, folder
        self.url = f"https://{host}:{PORT}"
        self.api = Api(host, PORT, certificates.ca, TOKEN)
        accounts, accounts_key = certificates.of(ACCOUNTS)
        certificate, key = certificates.of(host)
        store_certificate, store_key = certificates.of(CLIENT)
        users = self.write("users.csv", f"{TOKEN},admin,1,system:masters\n")
        self.access = self.write("kubeconfig", json.dumps(kubeconfig(self.url, certificates.ca)))
        server = {
            "etcd-servers": ",".join(f"https://{endpoint}" for endpoint in (store.sidecar or store).endpoints),
            "etcd-cafile": certificates.ca,
            "etcd-certfile": store_certificate,
            "etcd-keyfile": store_key,
            "etcd-compaction-interval": COMPACTION,
            "bind-address": host,
            "secure-port": PORT,
            "tls-cert-file": certificate,
            "tls-private-key-file": key,
            "token-auth-file": users,
            "authorization-mode": "RBAC",
            "service-account-key-file": accounts,
            "service-account-signing-key-file": accounts_key,
            "service-account-issuer": "https://kubernetes.default.svc",
            "service-cluster-ip-range": "10.0.0.0/24",
            # There is no address at which pods would reach it.
            "endpoint-reconciler-type": "none",
        }
        client = {"kubeconfig": self.access, "secure-port": 0}
        if int(options.release.split(".")[1]) < 23:
            # The port without TLS, which later releases do not have.
            client["port"] = 0
        manager = {
            **client,
            "service-account-private-key-file": accounts_key,
            "root-ca-file": certificates.ca,
            # Nobody sends signs of life for the node.
            "node-monitor-grace-period": "24h",
        }
        self.server = self.process("kube-apiserver", server)
        self.clients = [
            self.process("kube-controller-manager", manager),
            self.process("kube-scheduler", client),
        ]

    def write(self, name, text):
        path = os.path.join(self.folder, name)
        with open(path, "w") as file:
            file.write(text)
        return path

    def process(self, name, options):
        command = [os.path.join(self.programs, name), *(f"--{option}={value}" for option, value in options.items())]
        return Process(command, os.path.join(self.folder, f"{name}.log"), cwd=self.folder)

    def __enter__(self):
        try:
            self.server.start()
            self.until_ready()
            for client in self.clients:
                client.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for process in [*self.clients, self.server]:
            process.kill()

    def until_ready(self):
        deadline = time.monotonic() + PATIENCE
        while not self.is_ready():
            if self.server.has_ended() or time.monotonic() > deadline:
                raise RuntimeError(f"the API server is not ready; see {self.server.log}")
            time.sleep(0.2)

    def is_ready(self):
        try:
            return self.api.text("GET", "/readyz") == b"ok"
        except (Refused, *UNANSWERED):
            return False

    def restart_ended(self):
        """Starts again what has ended by itself. Returns the names."""
        ended = [process for process in [self.server, *self.clients] if process.has_ended()]
        for process in ended:
            process.start()
        return [os.path.basename(process.command[0]) for process in ended]


def kubeconfig(url, ca):
    """Says how kubectl, controllers and the scheduler reach the API server."""
    return {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "test",
        "clusters": [{"name": "test", "cluster": {"server": url, "certificate-authority": ca}}],
        "users": [{"name": "test", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
    }
