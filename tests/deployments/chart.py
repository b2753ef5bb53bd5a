"""Reads the pods of Quorate's chart as Helm renders it, and adds standalone Milvus with the values for Milvus's chart."""
import base64
import re
import subprocess

import yaml

from . import compose
from .containers import Spec, Volume

CHART = "cluster/helm/quorate"
# The user and group of a pod that names none, as on OpenShift.
ASSIGNED_USER = 1000680000
PROBES = ("startupProbe", "livenessProbe", "readinessProbe")
# What cluster/milvus/README.md tells users to create. These are the default keys of Milvus and MinIO.
S3_SECRET = {"quorate-s3": {"accessKey": b"minioadmin", "secretKey": b"minioadmin"}}


def render(chart, *options):
    command = ["helm", "template", "quorate", chart, *options]
    return [each for each in yaml.safe_load_all(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout) if each]


def stored_data(objects):
    """The contents of Secrets and ConfigMaps, by their names."""
    data = dict(S3_SECRET)
    for each in objects:
        if decode := {"Secret": base64.b64decode, "ConfigMap": str.encode}.get(each["kind"]):
            data[each["metadata"]["name"]] = {key: decode(value) for key, value in each["data"].items()}
    return data


def hooks(manifest):
    return [name for name in manifest["metadata"].get("annotations", {}).get("helm.sh/hook", "").split(",") if name]


def stateful_pod(manifest, number, data):
    name, spec = f"{manifest['metadata']['name']}-{number}", manifest["spec"]
    own = pod(name, spec["template"]["spec"], data)
    own.aliases += [f"{name}.{spec['serviceName']}{domain}" for domain in ("", ".default", ".default.svc")]
    own.restarts = True
    return own


def read(directory, *overrides):
    objects = render(CHART, f"--values={directory}/quorate-values.yaml", *(f"--set={override}" for override in overrides))
    secrets = stored_data(objects)
    pods = []
    for each in objects:
        name, spec = each["metadata"]["name"], each.get("spec")
        if each["kind"] == "Job" and not hooks(each):
            pods.append(pod(name, spec["template"]["spec"], secrets))
        elif each["kind"] == "DaemonSet":
            # With one node, its Service has this one pod.
            pods.append(pod(name, spec["template"]["spec"], secrets))
            pods[-1].aliases.append(f"{name}.default")
        elif each["kind"] == "StatefulSet":
            pods += [stateful_pod(each, number, secrets) for number in range(spec["replicas"])]
    return pods + milvus_and_minio(f"{directory}/milvus-values.yaml", [each.name for each in pods])


def mounted(volume, secrets):
    """The files of a secret volume."""
    data = secrets[volume["secretName"]]
    if "items" not in volume:
        return data
    return {item["path"]: data[item["key"]] for item in volume["items"] if item["key"] in data or not volume.get("optional")}


def pod(name, spec, secrets):
    (container,) = spec["containers"]
    variables = {}

    def expand(text):
        return re.sub(r"\$\((\w+)\)", lambda match: variables[match[1]], text)

    for variable in container["env"]:
        source = variable.get("valueFrom", {})
        if reference := source.get("secretKeyRef") or source.get("configMapKeyRef"):
            value = secrets[reference["name"]][reference["key"]].decode()
        elif source:
            value = {"metadata.name": name}[source["fieldRef"]["fieldPath"]]
        else:
            value = expand(variable["value"])
        variables[variable["name"]] = value
    files = {each["name"]: mounted(each["secret"], secrets) for each in spec.get("volumes", []) if "secret" in each}
    claims = {each["name"]: each.get("persistentVolumeClaim", {}).get("claimName") for each in spec.get("volumes", [])}
    ports = {port["name"]: port["containerPort"] for port in container.get("ports", [])}
    requests = [container[probe]["httpGet"] for probe in PROBES if probe in container]
    return Spec(
        name,
        container["image"],
        entrypoint=container.get("command"),
        command=list(map(expand, container["args"])),
        variables=variables,
        volumes={
            mount["mountPath"]: Volume(
                claims.get(mount["name"]) or f"{name}-{mount['name']}", mount.get("readOnly", False), files.get(mount["name"], {})
            )
            for mount in container.get("volumeMounts", [])
        },
        user=spec["securityContext"].get("runAsUser", ASSIGNED_USER),
        group=spec["securityContext"].get("fsGroup", ASSIGNED_USER),
        read_only=container["securityContext"]["readOnlyRootFilesystem"],
        checks=[f":{ports[request['port']]}{request['path']}" for request in requests],
        grace_period=spec.get("terminationGracePeriodSeconds", 30),
    )


def dotted(settings, prefix=""):
    for key, value in settings.items():
        if isinstance(value, dict):
            yield from dotted(value, f"{prefix}{key}.")
        else:
            yield prefix + key, value


def milvus_and_minio(path, pods):
    """Milvus's chart is not rendered: the containers are those of the compose files, with the settings of these values."""
    with open(path) as file:
        values = yaml.safe_load(file)
    services = {each.name: each for each in compose.read("cluster/milvus/store/compose-single.yaml")}
    milvus, minio = services["milvus"], services["minio"]
    milvus.variables, milvus.after = {}, [*pods, "minio"]
    with open("cluster/milvus/ipv6-values.yaml") as file:
        milvus.ipv6_variables = {each["name"]: each["value"] for each in yaml.safe_load(file)["extraEnv"] if "value" in each}
    milvus.settings = {"etcd.endpoints": ",".join(values["externalEtcd"]["endpoints"]), "minio.address": "minio"}
    milvus.settings.update(dotted(yaml.safe_load(values.get("extraConfigFiles", {}).get("user.yaml", "{}"))))
    if s3 := values.get("externalS3"):
        minio.aliases.append(s3["host"])
        milvus.settings["minio.address"] = s3["host"]
        milvus.settings.update({f"minio.{key}": s3[key] for key in ("port", "bucketName", "rootPath")})
    return [milvus, minio]
