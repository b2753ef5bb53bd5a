"""Moves a Kubernetes from an etcd to replicas of Quorate, and back to another etcd, as docs/kubernetes.md tells it."""
import os

from .control_plane import ControlPlane
from .deployments import Deployer
from ..stores.stores import Etcd, Quorate, own_hosts
from .system import certify, make_store
from .writers import PATH

# What must be there after each move.
KINDS = [PATH, "/apis/apps/v1/deployments", "/apis/apps/v1/replicasets", "/api/v1/pods", "/api/v1/secrets"]


def objects(api):
    """Ids and versions of all objects, by their kinds and names."""
    found = {}
    for path in KINDS:
        for item in api.ask("GET", path)["items"]:
            names = item["metadata"]
            found[path, names.get("namespace"), names["name"]] = names["uid"], names["resourceVersion"]
    return found


def without_versions(found):
    return {name: uid for name, (uid, _) in found.items()}


def move(options, folder):
    """Yields what is lost or changed on the way."""
    *hosts, host = own_hosts(10)
    certificates = certify(options, folder, [*hosts, host])

    def store(kind, first):
        return make_store(kind, options, folder, hosts[first : first + 3], certificates)

    def kubernetes(store):
        place = os.path.join(folder, f"kubernetes-on-{store.hosts[0]}")
        os.mkdir(place)
        return ControlPlane(options, place, host, store, certificates)

    def migrate(replicas, way, other):
        access = certificates.options("etcd", replicas.client)
        replicas.run("migrate", "etcd", f"--{way}={','.join(other.endpoints)}", "--until-equal", *access)

    with store(Quorate, 3) as replicas:
        with store(Etcd, 0) as etcd:
            with kubernetes(etcd) as before:
                Deployer(before.api, lambda wrong: print(wrong, flush=True))
                before.api.ask("POST", PATH, {"metadata": {"name": "kept"}, "data": {"number": "1"}})
                kept = objects(before.api)
            migrate(replicas, "from", etcd)
        with kubernetes(replicas) as moved:
            found = objects(moved.api)
            if found != kept:
                yield f"objects on the replicas are not those on the etcd: {set(found.items()) ^ set(kept.items())}"
            moved.api.ask("POST", PATH, {"metadata": {"name": "new"}})
            kept = without_versions(objects(moved.api))
        with store(Etcd, 6) as etcd:
            migrate(replicas, "to", etcd)
            with kubernetes(etcd) as back:
                found = without_versions(objects(back.api))
                if found != kept:
                    yield f"objects back on an etcd are not those on the replicas: {set(found.items()) ^ set(kept.items())}"
