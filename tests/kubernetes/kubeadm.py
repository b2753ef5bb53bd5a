"""Asks kubeadm whether it would take a store as its external etcd. Nothing is installed."""
import json
import os
import subprocess

from .control_plane import CLIENT

# The checks of a store begin with this word.
CHECK = "ExternalEtcd"
# An address that kubeadm writes down, and nobody calls.
UNUSED = "198.51.100.1"


def objections(kubeadm, release, folder, store):
    """What its preflight says against the store. All other checks are about the machine, and are ignored."""
    certificate, key = store.certificates.of(CLIENT)
    etcd = {
        "endpoints": [f"https://{endpoint}" for endpoint in store.endpoints],
        "caFile": store.certificates.ca,
        "certFile": certificate,
        "keyFile": key,
    }
    version = "kubeadm.k8s.io/v1beta4"
    # Without a container runtime there is nothing behind the socket.
    node = {"name": "localhost", "criSocket": f"unix://{folder}/none"}
    parts = [
        {
            "apiVersion": version,
            "kind": "InitConfiguration",
            "localAPIEndpoint": {"advertiseAddress": UNUSED},
            "nodeRegistration": node,
        },
        {
            "apiVersion": version,
            "kind": "ClusterConfiguration",
            "kubernetesVersion": f"v{release}",
            "etcd": {"external": etcd},
        },
    ]
    settings = os.path.join(folder, "kubeadm.yaml")
    with open(settings, "w") as file:
        file.write("\n---\n".join(map(json.dumps, parts)))
    command = [kubeadm, "init", "phase", "preflight", "--dry-run", "--ignore-preflight-errors=all", f"--config={settings}"]
    variables = {**os.environ, "KUBEADM_INIT_DRYRUN_DIR": folder}
    done = subprocess.run(command, env=variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=120)
    told = done.stdout.decode()
    if done.returncode:
        return [f"kubeadm ended with {done.returncode}: {told.strip()}"]
    return sorted({line.strip() for line in told.splitlines() if CHECK in line})
