"""Quorate takes over kubeadm's local etcd under a running API server, and the real kubeadm adds two members.

Each node is a network namespace. In place of the kubelet, the test starts the command of each manifest and creates its
mirror pod. Only the first node has an API server.
"""
import contextlib
import json
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from ..stores import network
import yaml
from ..kubernetes.kubeadm_local import IMAGE, MANIFEST, TIMEOUT, eventually, output
from ..stores.polling import until
from ..stores.processes import Process

KUBERNETES = Path("/etc/kubernetes")
MANIFESTS, ADMIN, PKI = KUBERNETES / "manifests", KUBERNETES / "admin.conf", KUBERNETES / "pki/etcd"
VERSION = {"apiVersion": "kubeadm.k8s.io/v1beta4"}


def hide_etc(directory):
    """kubeadm's paths are fixed. An overlay in this mount namespace keeps its files out of the machine's /etc."""
    layers = directory / "etc"
    layers.mkdir()
    output("mount", "-t", "tmpfs", "tmpfs", layers)
    for name in ("upper", "work"):
        (layers / name).mkdir()
    output("mount", "-t", "overlay", "overlay", "-o", f"lowerdir=/etc,upperdir={layers}/upper,workdir={layers}/work", "/etc")
    KUBERNETES.mkdir(exist_ok=True)
    output("mount", "-t", "tmpfs", "tmpfs", KUBERNETES)


def kubectl(*words, **options):
    return output("kubectl", f"--kubeconfig={KUBERNETES}/super-admin.conf", f"--cache-dir={KUBERNETES}/cache", *words, **options)


class Node:
    """All nodes share /etc/kubernetes, so a manifest is removed when its pod starts."""

    def __init__(self, name, address, directory, stack):
        self.name, self.address, self.directory, self.stack = name, address, directory, stack
        self.inside = network.isolate(address)
        self.registration = {"nodeRegistration": {"name": name, "criSocket": f"unix://{directory}/none"}}
        self.endpoint = {"localAPIEndpoint": {"advertiseAddress": address}}
        self.config, self.pod, self.etcd = directory / f"{name}.yaml", None, None

    def configure(self, *documents):
        self.config.write_text(yaml.safe_dump_all({**VERSION, **document} for document in documents))

    def kubeadm(self, *words):
        command = [*self.inside, "kubeadm", *words, f"--config={self.config}", "--v=5"]
        with open(self.directory / f"{self.name}-kubeadm.log", "a") as log:
            subprocess.run(command, stdout=log, stderr=log, timeout=TIMEOUT, check=True)

    def start_pod(self, name):
        manifest = MANIFESTS / f"{name}.yaml"
        pod = yaml.safe_load(manifest.read_text())
        manifest.unlink()
        command = pod["spec"]["containers"][0]["command"]
        command = [f"{word}/{self.name}" if word.startswith("--data-dir=") else word for word in command]
        process = Process([*self.inside, *command], self.directory / f"{self.name}-{name}.log")
        self.stack.callback(process.kill)
        process.start()
        return pod, process

    def create_mirror_pod(self):
        """kubeadm finds the members by the annotations of these pods."""
        self.pod["metadata"]["name"] += f"-{self.name}"
        self.pod["metadata"]["annotations"]["kubernetes.io/config.mirror"] = self.name
        self.pod["spec"]["nodeName"] = self.name
        kubectl("create", "--filename=-", input=json.dumps(self.pod))

    def etcdctl(self, *words):
        tls = [f"--cacert={PKI}/ca.crt", f"--cert={PKI}/healthcheck-client.crt", f"--key={PKI}/healthcheck-client.key"]
        return output("etcdctl", f"--endpoints=https://{self.address}:2379", *tls, *words)


def init(node, addresses, release):
    local = {**IMAGE, "dataDir": str(node.directory / "data"), "serverCertSANs": addresses, "peerCertSANs": addresses}
    cluster = {"kubernetesVersion": f"v{release}", "controlPlaneEndpoint": node.address, "etcd": {"local": local}}
    node.configure({"kind": "InitConfiguration", **node.registration, **node.endpoint}, {"kind": "ClusterConfiguration", **cluster})
    for phase in ("certs all", "kubeconfig admin", "kubeconfig super-admin", "etcd local", "control-plane apiserver"):
        node.kubeadm("init", "phase", *phase.split())
    node.pod, node.etcd = node.start_pod("etcd")
    _, server = node.start_pod("kube-apiserver")
    eventually(server, lambda: kubectl("get", "--raw=/readyz"))
    node.kubeadm("init", "phase", "upload-config", "all")
    node.kubeadm("init", "phase", "bootstrap-token")
    node.create_mirror_pod()


def swap_image(node, link, quorate):
    kubectl("create", "namespace", "before")
    node.etcd.stop()
    link.unlink()
    link.symlink_to(os.path.realpath(quorate))
    node.etcd.start()
    eventually(node.etcd, lambda: kubectl("create", "configmap", "after", "--namespace=before"))


def join(node):
    discovery = {"file": {"kubeConfigPath": str(ADMIN)}}
    node.configure({"kind": "JoinConfiguration", **node.registration, "controlPlane": node.endpoint, "discovery": discovery})
    with ThreadPoolExecutor() as pool:
        joining = pool.submit(node.kubeadm, "join", "phase", "etcd-join")
        manifest = MANIFESTS / "etcd.yaml"
        until(lambda: joining.done() or (manifest.exists() and manifest.stat().st_size), "kubeadm's manifest", TIMEOUT)
        if not joining.done():
            node.pod, node.etcd = node.start_pod("etcd")
        joining.result()
    node.create_mirror_pod()


def reset(node):
    """Without a cluster to ask, kubeadm finds the data directory in the manifest. This uses ours."""
    data = node.directory / "data" / node.name
    node.etcd.stop()
    assert (data / "identity.json").exists()
    (MANIFESTS / "etcd.yaml").write_text(MANIFEST.read_text().replace("/var/lib/quorate-etcd", str(data)))
    # Only the phase remove-etcd-member runs. The others would change the machine.
    options = {"criSocket": node.registration["nodeRegistration"]["criSocket"], "skipPhases": ["preflight", "cleanup-node"]}
    node.configure({"kind": "ResetConfiguration", **options})
    node.kubeadm("reset", f"--kubeconfig={node.directory}/none")
    left = [path.name for path in data.iterdir()]
    assert not left, f"kubeadm reset leaves {left}"


def test_kubeadm_join(options, directory, bridge):
    directory = Path(directory)
    hide_etc(directory)
    (directory / "bin").mkdir()
    for name, program in (("etcd", options.etcd), ("etcdctl", options.etcdctl), ("kubectl", options.kubectl)):
        (directory / "bin" / name).symlink_to(os.path.realpath(program))
    os.environ["PATH"] = os.pathsep.join([str(directory / "bin"), options.programs, os.environ["PATH"]])
    addresses = network.own_hosts(3)
    with contextlib.ExitStack() as stack:
        first, second, third = nodes = [Node(f"node{n}", address, directory, stack) for n, address in enumerate(addresses, 1)]
        init(first, addresses, options.release)
        swap_image(first, directory / "bin/etcd", options.quorate)
        join(second)
        join(third)
        members = json.loads(first.etcdctl("member", "list", "--write-out=json"))["members"]
        voters = sorted(member["name"] for member in members if not member.get("isLearner"))
        assert voters == [node.name for node in nodes], f"the voters are {voters}"

        first.etcd.kill()
        eventually(second.etcd, lambda: second.etcdctl("put", "without", first.name))
        assert third.etcdctl("get", "--keys-only", "/registry/namespaces/before").strip(), "etcd's data is lost"
        reset(third)
    print(f"Quorate takes over from etcd; kubeadm {options.release} adds two members, which continue without the first", flush=True)
    print("kubeadm reset empties the data directory of cluster/kubeadm/etcd.yaml", flush=True)
