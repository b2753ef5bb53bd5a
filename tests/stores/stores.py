"""What etcd's clients can use on this machine: three replicas of Quorate, or three members of etcd."""
import base64
import contextlib
import json
import os
import socket
import ssl
import subprocess
import urllib.request

from . import network
from .network import own_hosts
from .polling import until
from .processes import Process

# Seconds in which a store must start to serve.
PATIENCE = 60
# Seconds that a member may take to answer.
ANSWER = 1
# Ports of a member: for etcd's clients, for other members, and for Quorate's own clients and probes.
ETCD, PEER, CLIENT, HEALTH = 53379, 53380, 53333, 53091


class Certificates:
    """Made by `quorate certs` for some hosts and clients."""

    def __init__(self, quorate, folder, hosts, clients, names=()):
        self.folder = folder
        self.ca = os.path.join(folder, "ca.pem")
        command = [quorate, "certs", f"--out={folder}", f"--hosts={','.join(hosts)}"]
        command += [f"--client={client}" for client in clients] + [f"--names={name}" for name in names]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def of(self, name):
        """The files of a host's or client's certificate and of its key."""
        return os.path.join(self.folder, f"{name}.pem"), os.path.join(self.folder, f"{name}-key.pem")

    def options(self, whose, client):
        """Those by which a command of `quorate` shows a client's certificate to a server."""
        certificate, key = self.of(client)
        return [f"--{whose}-ca={self.ca}", f"--{whose}-cert={certificate}", f"--{whose}-key={key}"]


class Store:
    """Three members, each at an address of its own. With certificates they speak TLS with clients, as `client` does."""

    def __init__(self, binary, folder, hosts=None, certificates=None, client=None):
        self.binary, self.folder = binary, folder
        self.hosts = hosts or own_hosts(3)
        self.certificates, self.client = certificates, client
        self.scheme, self.context = "http", None
        if certificates:
            self.scheme, self.context = "https", ssl.create_default_context(cafile=certificates.ca)
            self.context.load_cert_chain(*certificates.of(client))
        self.endpoints = [f"{host}:{ETCD}" for host in self.hosts]
        # The proxy that its clients use, if any.
        self.sidecar = None
        self.members = []
        for host in self.hosts:
            command = [*network.isolate(host), binary, *self.arguments(host, self.data_dir(host))]
            self.members.append(Process(command, self.data_dir(host) + ".log"))

    def data_dir(self, host):
        return os.path.join(self.folder, f"{self.name}-{host}")

    def __enter__(self):
        try:
            for member in self.members:
                member.start()
            self.form()
            self.until_writable()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for member in self.members:
            member.kill()

    def form(self):
        """Makes one cluster of the members."""

    @contextlib.contextmanager
    def disconnected(self, member):
        host = self.hosts[self.members.index(member)]
        network.disconnect(host)
        yield
        network.reconnect(host)

    @contextlib.contextmanager
    def frozen(self, member):
        member.freeze()
        yield
        member.thaw()

    def until_writable(self):
        # A write that deletes nothing.
        self.until("takes writes", lambda host: self.ask(host, "kv/deleterange", key="AA=="))

    def leader(self):
        """Waits for a member that says that it leads: the one of the latest term."""

        def latest():
            leaders = {}
            for host, member in zip(self.hosts, self.members):
                told = self.ask(host, "maintenance/status")
                if told and told.get("leader") == told["header"]["member_id"]:
                    leaders[int(told["header"]["raft_term"])] = member
            return leaders and leaders[max(leaders)]

        return until(latest, f"a leader of {self.name}", PATIENCE, 0.1)

    def read(self, key):
        """The JSON at a key; none if there is no such key."""
        asked = base64.b64encode(key.encode()).decode()
        answers = (self.ask(host, "kv/range", key=asked) for host in self.hosts)
        found = next(filter(None, answers)).get("kvs")
        return json.loads(base64.b64decode(found[0]["value"])) if found else None

    def ask(self, host, path, **request):
        """An answer of etcd's API; none if there is none in time."""
        url = f"{self.scheme}://{host}:{ETCD}/v3/{path}"
        try:
            with urllib.request.urlopen(url, json.dumps(request).encode(), ANSWER, context=self.context) as answer:
                return json.load(answer)
        except OSError:
            return None

    def until(self, what, is_true):
        """Waits until something is true of every member."""
        until(lambda: all(map(is_true, self.hosts)), f'"every member of {self.name} {what}"', PATIENCE, 0.1)


def listens(host, port):
    try:
        socket.create_connection((host, port), ANSWER).close()
        return True
    except OSError:
        return False


def is_ready(host):
    try:
        urllib.request.urlopen(f"http://{host}:{HEALTH}/readyz", timeout=ANSWER).close()
        return True
    except OSError:
        return False


class Quorate(Store):
    name = "quorate"

    def __init__(self, binary, folder, *others):
        # All replicas read it, and again when it has changed.
        self.settings = os.path.join(folder, "quorate.yaml")
        self.configure({})
        super().__init__(binary, folder, *others)

    def arguments(self, host, folder):
        ports = {"client": CLIENT, "peer": PEER, "health": HEALTH, "etcd": ETCD}
        own = [*(f"quorate.listen.{kind}={host}:{port}" for kind, port in ports.items()), "quorate.peer.insecure=true"]
        if self.certificates:
            files = zip(("cert", "key", "ca"), (*self.certificates.of(host), self.certificates.ca))
            own += [f"quorate.client.tls.{kind}={file}" for kind, file in files]
        own = [f"--set={setting}" for setting in own]
        return ["server", f"--config={self.settings}", f"--data-dir={folder}", *own]

    def configure(self, settings):
        """Settings by their names. All others have their defaults."""
        # The rename shows that it is complete.
        with open(self.settings + ".new", "w") as file:
            json.dump(settings, file)
        os.rename(self.settings + ".new", self.settings)

    def coordinate(self, objects):
        """Makes them the DataCoord of Milvus from the next start on. `objects` are the settings of its object store."""
        self.configure({"quorate.milvus.rootPath": "by-dev", **objects})

    def restart(self):
        """Restarts one replica after the other, the leader last."""
        leader = self.leader()
        for member in sorted(self.members, key=lambda member: member is leader):
            member.stop()
            member.start()
            self.until("is ready", is_ready)

    def client_endpoints(self):
        return ",".join(f"{host}:{CLIENT}" for host in self.hosts)

    def client_options(self):
        options = [f"--endpoints={self.client_endpoints()}"]
        return options + (self.certificates.options("tls", self.client) if self.certificates else [])

    def run(self, *command):
        """What a command of Quorate's answers. It must succeed."""
        told = subprocess.run([self.binary, *command, "-o=json", *self.client_options()], stdout=subprocess.PIPE)
        if told.returncode:
            raise RuntimeError(f"quorate {' '.join(command)} ends with {told.returncode}: {told.stdout.decode()}")
        return json.loads(told.stdout)

    def alarms(self):
        """Names of alarms that are on."""
        alarms = [alarm for replica in self.run("status", "--serving")["replicas"] for alarm in replica["alarms"]]
        return {alarm.partition(":")[0] for alarm in alarms}

    def form(self):
        self.until("runs", lambda host: listens(host, CLIENT))
        members = ",".join(f"{host}:{PEER}={host}:{CLIENT}" for host in self.hosts)
        self.run("init", f"--timeout={PATIENCE}", f"--members={members}")


class Etcd(Store):
    name = "etcd"

    def arguments(self, host, folder):
        client, peer = f"{self.scheme}://{host}:{ETCD}", f"http://{host}:{PEER}"
        arguments = [
            f"--name={host}",
            f"--data-dir={folder}",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            "--initial-cluster=" + ",".join(f"{each}=http://{each}:{PEER}" for each in self.hosts),
            "--logger=zap",
            "--log-level=warn",
        ]
        if self.certificates:
            certificate, key = self.certificates.of(host)
            arguments += [f"--cert-file={certificate}", f"--key-file={key}", "--client-cert-auth"]
            arguments.append(f"--trusted-ca-file={self.certificates.ca}")
        return arguments
