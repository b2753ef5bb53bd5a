"""Plays Helm and the StatefulSet controller for the rendered chart. Services and DNS caches are left out."""
import json
import random
import re
import time
from pathlib import Path

from . import chart

VALUES = ["--set=tls.generate=true,etcd.insecure=true,dataNodes.count=0"]


class HookFailed(Exception):
    """Its text is the hook's log."""


class Release:
    def __init__(self, engine, values=VALUES, secrets=()):
        self.engine, self.data, self.revision = engine, {}, 0
        self.values, self.secrets, self.objects = values, dict(secrets), []
        self.stateful_set = self.options = self.job = None
        self.data_nodes = {}
        # What each pod was created from.
        self.templates = {}
        # While this is set, `member apply` is killed once at each step. `killed` has the first words of those steps.
        self.interrupts, self.killed = False, []

    def pods(self):
        return [self.engine.running[f"quorate-{number}"] for number in sorted(self.templates)]

    def render(self, path, *values):
        self.revision += 1
        return chart.render(path, *self.values, *(f"--set={value}" for value in values))

    def run_hooks(self, objects):
        for hook in (each for each in objects if "pre-upgrade" in chart.hooks(each) and self.data):
            name = self.start_job(hook)
            log = Path(self.engine.running[name].process.log)
            try:
                self.complete(name)
            except RuntimeError:
                self.engine.delete(name)
                raise HookFailed(log.read_text()) from None

    def store(self, objects):
        rendered = chart.stored_data(objects) | self.secrets
        # With a cluster, the chart looks the Secrets up.
        self.data = rendered | {name: data for name, data in self.data.items() if name.startswith("quorate-tls")}
        self.objects, self.stateful_set = objects, self.find(objects, "quorate")

    @staticmethod
    def find(objects, name):
        return next((each for each in objects if each["kind"] == "StatefulSet" and each["metadata"]["name"] == name), None)

    def start_new_job(self):
        """A Job runs only if the previous revision has none of that name."""
        (job,) = (each for each in self.objects if each["kind"] == "Job" and not chart.hooks(each))
        before, self.job = self.job, job["metadata"]["name"]
        return self.start_job(job) if before != self.job else None

    def upgrade(self, path, options, *values, wait=True):
        """Installs or upgrades, with the binary in `options`. Returns the name of the Job."""
        objects, self.options = self.render(path, *values), options
        self.run_hooks(objects)
        self.store(objects)
        count = self.stateful_set["spec"]["replicas"]
        if count < len(self.templates):
            members = self.members()
            assert len(members) == count, f"pods are about to be deleted, and the members are {members}"
        self.scale(count)
        job = self.start_new_job()
        if wait:
            if self.interrupts:
                self.interrupt(job)
            self.roll()
            if job:
                self.engine.complete(job)
            self.until_ready()
            self.roll_data_nodes()
        return job

    def fail_to_scale(self, path, *values, pods):
        """An upgrade of which only some pods start. Returns its Job, which Helm does not delete."""
        self.store(self.render(path, *values))
        self.scale(pods)
        return self.start_new_job()

    def update_secret(self, files):
        """Changes the secret with the certificates, and restarts the pods one at a time."""
        self.data["quorate-tls"] = self.data["quorate-tls"] | files
        self.templates, self.data_nodes = dict.fromkeys(self.templates), dict.fromkeys(self.data_nodes)
        self.roll()
        self.roll_data_nodes()

    def start_job(self, manifest):
        name = f"{manifest['metadata']['name']}-of-{self.revision}"
        self.engine.create(chart.pod(name, manifest["spec"]["template"]["spec"], self.data), self.options)
        return name

    def complete(self, job):
        if self.interrupts:
            self.interrupt(job)
        self.engine.complete(job)

    def interrupt(self, name):
        """Kills the job just after it has announced a new step, and restarts it, until it ends by itself."""
        job, seen = self.engine.running[name], set()

        def has_ended():
            steps = re.findall(r"(?m)^next: (.*)\n", Path(job.process.log).read_text())
            if steps and steps[-1] not in seen:
                seen.update(steps)
                time.sleep(random.uniform(0, 0.01))
                if job.end() != 0:
                    self.killed.append(steps[-1].split()[0])
                    job.process.start()
            return job.process.has_ended()

        self.engine.until(f"{name} to complete; see {job.process.log}", has_ended, every=0.001)

    def template(self):
        return self.stateful_set["spec"]["template"], self.options.quorate

    def create(self, number):
        self.engine.create(chart.stateful_pod(self.stateful_set, number, self.data), self.options)
        self.templates[number] = self.template()

    def delete(self, *numbers, signal="SIGTERM"):
        self.engine.delete(*(f"quorate-{number}" for number in numbers), signal=signal)
        for number in numbers:
            del self.templates[number]

    def scale(self, count):
        self.delete(*(number for number in self.templates if number >= count))
        for number in range(count):
            if number not in self.templates:
                self.create(number)

    def roll(self):
        """Replaces the outdated pods from the last to the first. It waits only for pods with a higher ordinal."""
        for number in sorted(self.templates, reverse=True):
            if all(template == self.template() for template in self.templates.values()):
                break
            if self.templates[number] != self.template():
                self.delete(number)
                self.create(number)
            self.engine.until(f"quorate-{number} to be ready", lambda number=number: self.engine.is_ready(f"quorate-{number}"))

    def roll_data_nodes(self):
        if not (manifest := self.find(self.objects, "quorate-datanode")):
            return
        template = manifest["spec"]["template"], self.options.quorate
        for number in range(manifest["spec"]["replicas"]):
            spec = chart.stateful_pod(manifest, number, self.data)
            if self.data_nodes.get(number) != template:
                if number in self.data_nodes:
                    self.engine.delete(spec.name)
                self.engine.create(spec, self.options)
                self.engine.until(f"{spec.name} to be ready", lambda name=spec.name: self.engine.is_ready(name))
            self.data_nodes[number] = template

    def until_ready(self):
        self.engine.until("all pods to be ready", lambda: all(self.engine.is_ready(pod.spec.name) for pod in self.pods()))

    def command(self, *words, pod=0):
        """As `kubectl exec` runs it."""
        return self.engine.running[f"quorate-{pod}"].run("quorate", *words)

    def members(self):
        """The members by the numbers of their pods."""
        listed = json.loads(self.command("member", "list", "--output=json").stdout)
        return {int(re.match(r"quorate-(\d+)", member["peer_address"])[1]): member for member in listed}
