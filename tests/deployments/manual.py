"""Runs the manual's `kubectl`, `helm` and `docker compose` commands on a deployment with an encrypted backup."""
import re
import shlex
import subprocess
from pathlib import Path
from string import Template

from . import chart
from . import compose
from .containers import PATIENCE, Volume
from .release import Release

DIRECTORY = "cluster/milvus/datacoord"
TARGET = "s3://milvus/backup"


def blocks(page, heading):
    section = re.split(r"\n##+ ", Path(page).read_text().split(f"# {heading}\n")[1])[0]
    return re.findall(r"(?s)```sh\n(.*?)```", section.replace("\\\n", ""))


def is_selected(selector, labels):
    for term in re.split(r",(?![^(]*\))", selector):
        key, operator, values = re.fullmatch(r"([\w./]+)(=| in | notin )\(?([\w,]+)\)?", term).groups()
        if (labels.get(key) in values.split(",")) == (operator == " notin "):
            return False
    return True


class Deployment:
    def __init__(self, engine, options):
        self.engine, self.options = engine, options
        key = Path(engine.directory, "backup.key")
        subprocess.run([options.quorate, "snapshot", "keygen", key], check=True, capture_output=True)
        self.key = {key.name: key.read_bytes()}

    def follow(self, block, **variables):
        """Returns the number of commands."""
        lines = [line for line in block.splitlines() if not line.startswith("#")]
        for line in lines:
            if assignment := re.fullmatch(r"(\w+)=(\S+)", line):
                variables[assignment[1]] = assignment[2]
            else:
                self.run(shlex.split(Template(line).substitute(variables)))
        return len(lines)

    def execute(self, name, command):
        done = self.engine.running[name].run(*command, timeout=PATIENCE)
        assert done.returncode == 0, f"{shlex.join(command)}: {done.stdout}{done.stderr}"

    def wait(self, name):
        self.engine.until(f"{name} to be ready", lambda: self.engine.is_ready(name), every=0.5)

    def recreate(self, specs):
        for spec in specs:
            self.engine.delete(spec.name, signal=spec.stop_signal)
            self.engine.create(spec, self.options)


class Chart(Deployment):
    heading, replicas, sidecar = "Helm chart", ("quorate-0", "quorate-1", "quorate-2"), "quorate-sidecar"

    def start(self):
        values = [f"--values={DIRECTORY}/quorate-values.yaml", f"--set=backup.target={TARGET},backup.keySecretName=key"]
        self.release, self.job = Release(self.engine, values, {"key": self.key}), None
        specs = {spec.name: spec for spec in chart.read(DIRECTORY)}
        # Standalone Milvus ignores SIGTERM while its DataCoord is on standby.
        specs["milvus"].stop_signal = "SIGKILL"
        self.engine.create(specs["minio"], self.options)
        self.wait("minio")
        self.release.upgrade(chart.CHART, self.options)
        for name in (self.sidecar, "milvus"):
            self.engine.create(specs[name], self.options)
            self.wait(name)

    def labels(self):
        templates = {each["kind"]: each["spec"]["template"] for each in self.release.objects if "template" in each.get("spec", {})}
        kinds = dict.fromkeys(self.replicas, "StatefulSet") | {self.sidecar: "DaemonSet", self.job: "Job"}
        own = {name: templates[kind]["metadata"]["labels"] for name, kind in kinds.items() if name}
        return own | {"milvus": {"app.kubernetes.io/instance": "milvus"}}

    def delete_pods(self, names):
        numbers = [self.replicas.index(name) for name in names if name in self.replicas]
        self.release.delete(*numbers)
        self.release.scale(len(self.replicas))
        self.recreate([self.engine.running[name].spec for name in names if name not in self.replicas])

    def run(self, words):
        match words:
            case ["kubectl", "exec", pod, "--", *command]:
                self.execute(pod, command)
            case ["kubectl", "delete", "pod", "-l", selector]:
                self.delete_pods([name for name, labels in self.labels().items() if is_selected(selector, labels)])
            case ["kubectl", "delete", "pod", pod]:
                self.delete_pods([pod])
            case ["kubectl", "wait", pod, "--for=condition=Ready", _]:
                self.wait(pod.removeprefix("pod/"))
            case ["kubectl", "wait", pod, "--for=jsonpath={.status.phase}=Running", _]:
                assert not self.engine.running[pod.removeprefix("pod/")].process.has_ended()
            case ["helm", "upgrade", "quorate", path, "--reuse-values", *values]:
                self.release.values += values
                self.job = self.release.upgrade(path, self.options, wait=False)
                # The rolling update replaces the last pod, and then waits for it.
                self.delete_pods(self.replicas[-1:])
            case _:
                raise ValueError(f"cannot run {shlex.join(words)}")

    def finish(self):
        if self.job:
            self.engine.complete(self.job)
        self.job = None


class Compose(Deployment):
    heading, replicas, sidecar = "Compose", ("quorate-1", "quorate-2", "quorate-3"), "sidecar"

    def specs(self):
        specs = {spec.name: spec for spec in compose.read(f"{DIRECTORY}/compose.yaml", self.variables)}
        for name in self.replicas:
            specs[name].variables.update(QUORATE_SNAPSHOT_TARGET=TARGET, QUORATE_SNAPSHOT_ENCRYPTIONKEYFILE="/key/backup.key")
            specs[name].volumes["/key"] = Volume("key", True, self.key)
        return specs

    def start(self):
        self.variables = Path(self.engine.directory, ".env")
        self.variables.touch()
        specs = self.specs()
        self.engine.complete(self.engine.create(specs["certs"], self.options).spec.name)
        for names in (["minio"], self.replicas, [self.sidecar], ["milvus"]):
            for name in names:
                self.engine.create(specs[name], self.options)
            for name in names:
                self.wait(name)

    def run(self, words):
        match words:
            case ["docker", "compose", "exec", service, *command]:
                self.execute(service, command)
            case ["docker", "compose", "restart", *services]:
                for container in map(self.engine.running.get, services):
                    container.end(container.spec.stop_signal)
                    container.process.start()
            case ["docker", "compose", "up", "-d", *services]:
                specs = self.specs()
                self.recreate([specs[name] for name in services if specs[name] != self.engine.running[name].spec])
            case ["echo", line, ">>", ".env"]:
                self.variables.write_text(f"{self.variables.read_text()}{line}\n")
            case _:
                raise ValueError(f"cannot run {shlex.join(words)}")

    def finish(self):
        """No job runs after these commands."""
