"""Checks what cluster/ ships beside the units: YAML that parses, references that lead somewhere, and
templates whose blocks close. Where Helm is there, as a command or as the Python package helm-python-sdk, the
chart is rendered as users would; with the package kubernetes-validate it is held against Kubernetes' schemas."""

import glob
import json
import os
import re
import shutil
import subprocess
import sys

import yaml

problems = []
# Variables whose hosts must be services of the compose file.
HOST_LISTS = ("QUORATE_END", "QUORATE_CLUSTER_INITIAL", "ETCD_ENDPOINTS", "ETCD_INITIAL_CLUSTER")
MILVUS = ["cluster/milvus/store", "cluster/milvus/datacoord"]


def problem(path, text):
    problems.append(f"{path}: {text}")


def load(path):
    try:
        with open(path, encoding="utf-8") as file:
            return yaml.safe_load(file)
    except yaml.YAMLError as error:
        problem(path, f"is not YAML: {error}")
        return {}


def check_compose(path):
    compose = load(path)
    services = compose.get("services", {})
    volumes = compose.get("volumes", {})
    if sum("build" in service for service in services.values()) != 1:
        problem(path, "exactly one service must build the image")
    for name, service in services.items():
        if "extends" in service:
            base = service["extends"]
            inherited = load(os.path.join(os.path.dirname(path), base["file"]))["services"].get(base["service"])
            if inherited is None:
                problem(path, f"service {name} extends {base['service']}, which {base['file']} does not define")
            service = {**(inherited or {}), **service}
        elif "image" not in service:
            problem(path, f"service {name} has no image")
        for other in service.get("depends_on", []):
            if other not in services:
                problem(path, f"service {name} depends on {other}, which there is not")
        for mount in service.get("volumes", []):
            volume = mount.split(":")[0]
            if not volume.startswith((".", "/")) and volume not in volumes:
                problem(path, f"service {name} mounts {volume}, which there is not")
        for variable, value in (service.get("environment") or {}).items():
            for host in re.findall(r"([a-z0-9-]+):\d+", str(value)):
                if host not in services and variable.startswith(HOST_LISTS):
                    problem(path, f"service {name}: {variable} names {host}, no service")
    return len(services)


def check_chart(folder):
    chart = load(f"{folder}/Chart.yaml")
    values = load(f"{folder}/values.yaml")
    for key in ("apiVersion", "name", "version"):
        if key not in chart:
            problem(f"{folder}/Chart.yaml", f"has no {key}")
    defined, included = set(), set()
    templates = sorted(glob.glob(f"{folder}/templates/*"))
    for path in templates:
        with open(path, encoding="utf-8") as file:
            text = file.read()
        if text.count("{{") != text.count("}}"):
            problem(path, "has an action that does not close")
        depth = 0
        for action in re.findall(r"{{-?\s*(.*?)\s*-?}}", text, re.S):
            word = action.split()[0] if action else ""
            depth += word in ("if", "range", "with", "define", "block")
            depth -= word == "end"
            if depth < 0:
                problem(path, "has an end without a beginning")
                break
            if word == "define":
                defined.add(action.split('"')[1])
            included.update(re.findall(r'include "([^"]+)"', action))
            for reference in re.findall(r"\.Values((?:\.\w+)+)", action):
                value = values
                for step in reference.strip(".").split("."):
                    if not isinstance(value, dict) or step not in value:
                        problem(path, f".Values{reference} is not in values.yaml")
                        break
                    value = value[step]
        if depth > 0:
            problem(path, "has a block without an end")
        if path.endswith(".yaml"):
            # Without its actions a template is nearly YAML: lines with only an action are removed, other actions become
            # a word.
            plain = re.sub(r"(?m)^\s*{{-?.*?-?}}\s*$\n?", "", text, flags=re.S)
            plain = re.sub(r"{{.*?}}", "x", plain, flags=re.S)
            try:
                documents = [d for d in yaml.safe_load_all(plain) if d]
            except yaml.YAMLError as error:
                problem(path, f"is not YAML around its actions: {error}")
                continue
            for document in documents:
                for key in ("apiVersion", "kind", "metadata"):
                    if key not in document:
                        problem(path, f"an object has no {key}")
    for name in sorted(included - defined):
        problem(folder, f"includes {name}, which is not defined")
    return len(templates)


BUCKET = {"dataNodes": {"objectStore": "s3://bucket/prefix"}}
# Values with which users install the chart.
INSTALLED = [
    {**BUCKET, "s3": {"endpoint": "https://s3:9000", "secretName": "s3"}, "tls": {"generate": True}},
    {"dataNodes": {"volume": {"enabled": True}}, "access": {"enabled": True}},
    {"dataNodes": {"count": 0}},
    {**BUCKET, "replicas": {"count": 0}},
    {**BUCKET, "tls": {"generate": True, "clients": False}},
    *(load(f"{directory}/quorate-values.yaml") for directory in MILVUS),
]
DATACOORD = {"milvus": {"rootPath": "by-dev"}}
# Values that the chart must reject, by the remedy in its message.
REJECTED = {
    "Set dataNodes.count=0": {**DATACOORD, **BUCKET},
    "Set dataNodes.objectStore": {**DATACOORD, "dataNodes": {"count": 0}},
    "Set milvus.dataCoordPort": {**DATACOORD, "dataNodes": {**BUCKET["dataNodes"], "count": 0}},
    "must be node, pod or empty": {**BUCKET, "milvus": {"sidecar": True}},
    "covers nine replicas": {**BUCKET, "tls": {"generate": True}, "replicas": {"count": 11}},
    "needs replicas.recover.clusterId": {**BUCKET, "replicas": {"recover": {"pod": "test-0"}}},
    "cuont": {**BUCKET, "replicas": {"cuont": 5}},
    "requires tls.clients=true": {**BUCKET, "tls": {"clients": False}, "access": {"enabled": True}},
}


def check_milvus(directory):
    """The values for Milvus's chart and the Operator's resource must match Quorate's values."""
    quorate = load(f"{directory}/quorate-values.yaml")
    chart_path, operator_path = f"{directory}/milvus-values.yaml", f"{directory}/milvus-operator.yaml"
    chart, operator = load(chart_path), load(operator_path)
    namespace, dependencies = operator["metadata"]["namespace"], operator["spec"]["dependencies"]

    def expect(path, what, actual, expected):
        if actual != expected:
            problem(path, f"{what} is {actual}, not {expected}")

    hosts = [f"quorate-{i}.quorate-peers" for i in range(load("cluster/helm/quorate/values.yaml")["replicas"]["count"])]
    expect(chart_path, "the endpoint list", chart["externalEtcd"]["endpoints"], ["quorate-sidecar:2379"])
    expect(operator_path, "the endpoint list", dependencies["etcd"]["endpoints"], [f"{host}.{namespace}:2379" for host in hosts])
    sidecar = ["sidecar", "--endpoints=" + ",".join(f"{host}:2379" for host in hosts)]
    for name, component in operator["spec"]["components"].items():
        if isinstance(component, dict) and component.get("replicas"):
            expect(operator_path, f"the sidecar of {name}", [each["args"] for each in component.get("sidecars", [])], [sidecar])
    if "rootPath" not in quorate["milvus"]:
        return
    s3, settings = chart["externalS3"], yaml.safe_load(chart["extraConfigFiles"]["user.yaml"])
    endpoint = f"{s3['host']}:{s3['port']}"
    expect(chart_path, "etcd.rootPath", settings["etcd"]["rootPath"], quorate["milvus"]["rootPath"])
    expect(chart_path, "the bucket", f"s3://{s3['bucketName']}/{s3['rootPath']}", quorate["dataNodes"]["objectStore"])
    expect(chart_path, "the S3 endpoint", endpoint, quorate["s3"]["endpoint"].split("://")[1])
    expect(operator_path, "the S3 endpoint", dependencies["storage"]["endpoint"], endpoint)
    bucket = {key: s3[key] for key in ("bucketName", "rootPath")}
    expect(operator_path, "spec.config", operator["spec"]["config"], {**settings, "minio": bucket})


def renderer(chart):
    """Renders the chart with some values; nothing when there is no Helm."""
    if shutil.which("helm"):
        command = ["helm", "template", "test", chart, "--values", "-"]

        def render(values):
            text = json.dumps(values)
            return subprocess.run(command, input=text, check=True, capture_output=True, text=True).stdout

        return render
    try:
        import helm_python
    except ImportError:
        return None

    def render(values):
        with helm_python.Chart.load(chart) as loaded:
            files = loaded.render(values, name="test", namespace="default")
        return "\n---\n".join(text for path, text in files.items() if path.endswith(".yaml"))

    return render


def check_installed(chart):
    render = renderer(chart)
    if not render:
        return "not rendered, Helm is missing"
    try:
        from kubernetes_validate import validate
    except ImportError:
        validate = None
    for remedy, values in REJECTED.items():
        try:
            render(values)
            problem(chart, f"accepts {values}")
        except Exception as error:
            if remedy not in (getattr(error, "stderr", None) or str(error)):
                problem(chart, f"rejects {values} without saying `{remedy}`")
    objects = 0
    for values in INSTALLED:
        try:
            documents = [d for d in yaml.safe_load_all(render(values)) if d]
        except Exception as error:
            problem(chart, f"cannot be rendered with {values}: {getattr(error, 'stderr', None) or error}")
            continue
        objects += len(documents)
        for document in documents:
            name = f"{document['kind']} {document['metadata']['name']}"
            if validate:
                try:
                    validate(document, "1.27", strict=True)
                except Exception as error:
                    problem(chart, f"{name}: {error}")
            if document["kind"] != "StatefulSet":
                continue
            for container in document["spec"]["template"]["spec"]["containers"]:
                for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
                    if probe not in container:
                        problem(chart, f"{name} has no {probe}")
                for variable in container["env"]:
                    if variable["name"].endswith("_KEY") and variable.get("value", "/")[:1] != "/":
                        problem(chart, f"{name} shows the value of {variable['name']}")
    return f"{objects} objects of {len(INSTALLED)} installations"


services = sum(map(check_compose, ["cluster/compose/compose.yaml", *sorted(glob.glob("cluster/milvus/*/compose*.yaml"))]))
for directory in MILVUS:
    check_milvus(directory)
templates = check_chart("cluster/helm/quorate")
if load("cluster/helm/quorate/alerts.yml") != load("cluster/prometheus/alerts.yml"):
    problem("cluster/helm/quorate/alerts.yml", "differs from cluster/prometheus/alerts.yml; copy that file")
installed = check_installed("cluster/helm/quorate")
for text in problems:
    print(f"error: {text}", file=sys.stderr)
if problems:
    sys.exit(1)
print(f"compose files: {services} services; chart: {templates} templates, {installed}")
