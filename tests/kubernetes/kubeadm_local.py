"""Runs Quorate as kubeadm's local etcd, under the API server that kubeadm configures.

There is no kubelet and no container: the commands and probes of the static pods run in a network namespace of their own.
"""
import json
import os
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

import yaml
from ..stores.processes import Process

MANIFEST = Path(__file__).parents[2] / "cluster/kubeadm/etcd.yaml"
NODE_NAME, NODE_ADDRESS = "node1", "198.51.100.1"
# kubeadm chooses etcd's flags by the version in the tag.
IMAGE = {"imageRepository": "registry.example/store", "imageTag": "3.5.16-1"}
TIMEOUT = 120


def run_local(options, directory):
    """Runs this file in a new network namespace, because the manifests use fixed ports. Yields problems."""
    namespace = ["unshare", "--net", *(["--map-root-user"] if os.geteuid() else [])]
    arguments = [options.quorate, options.programs, options.kubectl, options.release, directory]
    if subprocess.run([*namespace, sys.executable, "-B", "-m", __name__, *arguments]).returncode:
        yield "Quorate does not work as kubeadm's local etcd"


def output(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, **options)
    if done.returncode:
        raise OSError(f"{' '.join(map(str, command))} exited with {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout


def eventually(process, action):
    """Repeats an action until it succeeds, as long as the process runs."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            return action()
        except OSError as error:
            if process.has_ended() or time.monotonic() > deadline:
                raise RuntimeError(f"see {process.log}") from error
        time.sleep(0.2)


class Node:
    """The files of a control plane node, below `root`."""

    def __init__(self, root, programs, release, image):
        self.root, self.kubeadm = root, Path(programs, "kubeadm")
        root.mkdir()
        version = {"apiVersion": "kubeadm.k8s.io/v1beta4"}
        init = {
            "kind": "InitConfiguration",
            "localAPIEndpoint": {"advertiseAddress": NODE_ADDRESS},
            "nodeRegistration": {"name": NODE_NAME, "criSocket": f"unix://{root}/none"},
        }
        cluster = {
            "kind": "ClusterConfiguration",
            "kubernetesVersion": f"v{release}",
            "certificatesDir": f"{root}/etc/kubernetes/pki",
            "etcd": {"local": {"dataDir": f"{root}/var/lib/etcd", **image}},
        }
        (root / "kubeadm.yaml").write_text(yaml.safe_dump_all([{**version, **init}, {**version, **cluster}]))
        self.phase("certs", "all")
        self.phase("kubeconfig", "super-admin", f"--kubeconfig-dir={root}")

    def phase(self, *words):
        variables = {**os.environ, "KUBEADM_INIT_DRYRUN_DIR": str(self.root)}
        output(self.kubeadm, "init", "phase", *words, f"--config={self.root}/kubeadm.yaml", env=variables)

    def generated(self, name, *phase):
        """The container of a static pod. Only a dry run writes the manifest outside /etc."""
        self.phase(*phase, "--dry-run")
        (manifest,) = self.root.rglob(f"{name}.yaml")
        return yaml.safe_load(manifest.read_text())["spec"]["containers"][0]

    def ours(self):
        """The container of our manifest, with the paths in its volumes replaced by those below `root`."""
        pod = yaml.safe_load(MANIFEST.read_text().replace("NODE_NAME", NODE_NAME).replace("NODE_ADDRESS", NODE_ADDRESS))["spec"]
        (container,) = pod["containers"]
        volumes = {volume["name"]: volume["hostPath"]["path"] for volume in pod["volumes"]}
        for mount in container["volumeMounts"]:
            inside, outside = f"={mount['mountPath']}", f"={self.root}{volumes[mount['name']]}"
            container["command"] = [word.replace(inside, outside) for word in container["command"]]
        return container


def start(store, container):
    """Starts the store, and waits for its probes in the kubelet's order."""
    store.start()
    ports = {port["name"]: port["containerPort"] for port in container.get("ports", [])}
    for kind in ("startupProbe", "livenessProbe", "readinessProbe"):
        get = container[kind]["httpGet"]
        url = f"{get.get('scheme', 'HTTP').lower()}://{get['host']}:{ports.get(get['port'], get['port'])}{get['path']}"
        eventually(store, lambda url=url: urllib.request.urlopen(url, timeout=10).close())


def check(node, container, kubectl, path):
    def ask(*words):
        return output(kubectl, f"--kubeconfig={node.root}/super-admin.conf", f"--cache-dir={node.root}/cache", *words)

    def read():
        # Unlike a list, a read by name does not come from the API server's cache.
        return json.loads(ask("get", "namespace/kept", "configmap/kept", "secret/kept", "--namespace=kept", "--output=json"))

    options = {"cwd": node.root, "env": {**os.environ, "PATH": path}}
    store = Process(container["command"], node.root / "etcd.log", **options)
    command = node.generated("kube-apiserver", "control-plane", "apiserver")["command"]
    server = Process(command, node.root / "kube-apiserver.log", **options)
    try:
        start(store, container)
        server.start()
        eventually(server, lambda: ask("get", "--raw=/readyz"))
        ask("create", "namespace", "kept")
        for kind in (["configmap"], ["secret", "generic"]):
            ask("create", *kind, "kept", "--namespace=kept", "--from-literal=key=value")
        before = read()
        assert [item.get("data") for item in before["items"]] == [None, {"key": "value"}, {"key": "dmFsdWU="}], before
        for number, end in enumerate((store.stop, store.kill)):
            end()
            start(store, container)
            after = eventually(server, read)
            assert after == before, f"the objects changed in a restart: {before} became {after}"
            ask("create", "configmap", f"restart-{number}", "--namespace=kept")
    finally:
        server.kill()
        store.kill()


def main(quorate, programs, kubectl, release, directory):
    output("ip", "link", "set", "lo", "up")
    output("ip", "address", "add", f"{NODE_ADDRESS}/32", "dev", "lo")
    directory = Path(directory, "kubeadm-local")
    (directory / "bin").mkdir(parents=True)
    (directory / "bin/etcd").symlink_to(quorate)
    path = os.pathsep.join([str(directory / "bin"), programs, os.environ["PATH"]])
    for name, image, title in (
        ("default", {}, "kubeadm's default manifest"),
        ("image", IMAGE, "kubeadm's manifest for our image"),
        ("ours", {}, "cluster/kubeadm/etcd.yaml"),
    ):
        node = Node(directory / name, programs, release, image)
        container = node.ours() if name == "ours" else node.generated("etcd", "etcd", "local")
        if image:
            assert container["image"] == f"{image['imageRepository']}/etcd:{image['imageTag']}", container["image"]
        check(node, container, kubectl, path)
        print(f"{title}: the probes pass, and the API server's objects survive SIGTERM and SIGKILL", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
