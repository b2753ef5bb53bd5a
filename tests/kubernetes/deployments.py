"""Deployments, whose pods the controllers make, the scheduler puts on a node, and the garbage collector deletes."""
import itertools
import time

from .api import UNANSWERED, Refused

APPS = "/apis/apps/v1/namespaces/default"
PODS = "/api/v1/namespaces/default/pods"
PODS_EACH = 3
# Seconds that controllers may take, whatever is broken meanwhile.
PATIENCE = 90
# There is no machine behind it.
NODE = {
    "metadata": {"name": "paper"},
    "status": {
        "allocatable": {"cpu": "64", "memory": "64Gi", "pods": "1000"},
        "capacity": {"cpu": "64", "memory": "64Gi", "pods": "1000"},
        "conditions": [{"type": "Ready", "status": "True"}],
    },
}


def deployment(name):
    labels = {"app": name}
    # Nobody would end its processes in order.
    pod = {"terminationGracePeriodSeconds": 0, "containers": [{"name": "idle", "image": "idle"}]}
    return {
        "metadata": {"name": name},
        "spec": {
            "replicas": PODS_EACH,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod},
        },
    }


class Deployer:
    """Makes and deletes one after the other. Another one stays, with the same pods from the beginning to the end."""

    PAUSE = 0

    def __init__(self, api, tell):
        self.api, self.tell = api, tell
        self.numbers = itertools.count(1)
        self.deleted = 0
        self.insist("POST", "/api/v1/nodes", NODE)
        self.insist("POST", f"{APPS}/deployments", deployment("stays"))
        self.until("stays", "has its pods", lambda pods, _: len(pods) == PODS_EACH and all(pods.values()))
        self.stays, _ = self.parts("stays")

    def insist(self, method, path, body=None, done=()):
        """Repeats a call until it is answered. `done` has the refusals that mean that it was carried out before."""
        deadline = time.monotonic() + PATIENCE
        while True:
            try:
                return self.api.ask(method, path, body)
            except (Refused, *UNANSWERED) as error:
                if getattr(error, "code", None) in done:
                    return None
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.1)

    def parts(self, name):
        """The nodes of a deployment's pods by the pods' ids, and its number of replica sets."""
        found = [self.insist("GET", f"{path}?labelSelector=app={name}")["items"] for path in (PODS, f"{APPS}/replicasets")]
        pods, sets = found
        for pod in pods:
            if "deletionTimestamp" in pod["metadata"]:
                # The API server marks a pod before it deletes it. When it fails in between, the node has to do the rest.
                self.insist("DELETE", f"{PODS}/{pod['metadata']['name']}", {"gracePeriodSeconds": 0}, [404])
        return {pod["metadata"]["uid"]: pod["spec"].get("nodeName") for pod in pods}, len(sets)

    def until(self, name, what, reached):
        deadline = time.monotonic() + PATIENCE
        while True:
            pods, sets = self.parts(name)
            if reached(pods, sets):
                return
            if time.monotonic() > deadline:
                self.tell(f"not after {PATIENCE} s: deployment {name} {what}, but {len(pods)} pods, {sets} replica sets")
                return
            time.sleep(0.2)

    def step(self):
        name = f"goes-{next(self.numbers)}"
        self.insist("POST", f"{APPS}/deployments", deployment(name), [409])
        self.until(name, "has its pods", lambda pods, _: len(pods) == PODS_EACH and all(pods.values()))
        self.insist("DELETE", f"{APPS}/deployments/{name}", {"propagationPolicy": "Background"}, [404])
        self.until(name, "is gone with all that it owned", lambda pods, sets: not pods and not sets)
        self.deleted += 1

    def finish(self):
        pods, _ = self.parts("stays")
        if pods != self.stays:
            self.tell(f"a deployment that nobody changed had the pods {self.stays}, and has {pods}")
