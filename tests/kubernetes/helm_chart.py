"""Installs the chart with every option on, in a namespace that enforces the Pod Security level `restricted`.

There is no kubelet. The controllers create the pods, so admission sees each of them.
"""
import json
import os
import subprocess

import yaml
from ..stores.polling import until
from ..stores.stores import Quorate
from .system import System

CHART, VALUES = "cluster/helm/quorate", "tests/kubernetes/all-values.yaml"
NAMESPACE = "restricted"
LABELS = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
# The API server does not know their types.
WITHOUT_PROMETHEUS = "--set=monitoring.serviceMonitor.enabled=false,monitoring.prometheusRule.enabled=false"


def install_chart(options, directory):
    """Yields problems."""
    directory = os.path.join(directory, "chart")
    os.mkdir(directory)
    with System(Quorate, options, directory) as system:
        access = [f"--kubeconfig={system.kubernetes.access}", f"--namespace={NAMESPACE}"]
        variables = {**os.environ, "HOME": directory}

        def run(program, *words, text=None):
            done = subprocess.run([program, *access, *words], input=text, capture_output=True, text=True, env=variables, timeout=120)
            if done.returncode or "Warning" in done.stderr:
                raise RuntimeError(f"{' '.join(words)}: {done.stderr}")
            return done.stdout

        def rendered(*words):
            return [each for each in yaml.safe_load_all(run(options.helm, "template", "quorate", CHART, f"--values={VALUES}", *words)) if each]

        system.api.ask("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": LABELS}})
        run(options.kubectl, "create", "serviceaccount", "quorate")
        run(options.kubectl, "create", "priorityclass", "quorate", "--value=1000")
        run(options.helm, "install", "quorate", CHART, f"--values={VALUES}", WITHOUT_PROMETHEUS)
        system.api.ask("POST", "/api/v1/nodes", {"metadata": {"name": "for-the-sidecar", "labels": {"pool": "metadata"}}})

        # Only the generation of certificates, and the default of access.enabled, depend on the cluster.
        words = [WITHOUT_PROMETHEUS, "--set=tls.generate=false,replicas.count=3"]
        offline = rendered(*words)
        if offline != rendered(*words, "--dry-run=server", "--is-upgrade"):
            yield "the chart renders differently with and without a cluster"
        (job,) = (each for each in offline if "helm.sh/hook" in each["metadata"].get("annotations", {}))
        run(options.kubectl, "create", "--validate=strict", "--filename=-", text=json.dumps(job))

        def parts():
            pods = system.api.ask("GET", f"/api/v1/namespaces/{NAMESPACE}/pods")["items"]
            return sorted(pod["metadata"]["labels"]["quorate/part"] for pod in pods)

        expected = ["datanode"] * 2 + ["init"] * 2 + ["replica"] * 5 + ["sidecar"]
        until(lambda: parts() == expected, "the controllers to create all pods; see `kubectl get events`")
        run(options.kubectl, "apply", "--server-side", "--force-conflicts", "--dry-run=server", "--validate=strict", "--filename=-",
            text=run(options.helm, "get", "manifest", "quorate"))
        # Milvus's DataCoord excludes the data nodes.
        milvus = "--set=dataNodes.count=0,milvus.rootPath=by-dev"
        # Without a kubelet, the hook would never complete.
        run(options.helm, "upgrade", "quorate", CHART, "--reuse-values", "--no-hooks", milvus)
        kinds = {each["kind"] for each in rendered()}
        if missing := {"ServiceMonitor", "PrometheusRule", "NetworkPolicy"} - kinds:
            yield f"the chart does not render {missing}"
        print(f"the API server accepts the chart with every option, and its {len(expected)} pods as `restricted`", flush=True)
