"""Starts and deletes containers while a test runs. As in Kubernetes, each new container has a new IP address."""
import itertools
import os
import time

from . import containers

# Seconds for which the address of an ended container still refuses connections.
TEARDOWN = 0.5
NUMBERS = itertools.cycle(range(20, 250))


class Engine:
    def __init__(self, directory):
        self.directory, self.running, self.restarts = directory, {}, 0
        # The pod to which each Service leads, from the next new container on.
        self.services = {}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for container in self.running.values():
            container.__exit__()

    def publish_names(self):
        """Rewrites the files in place, because the containers have them mounted."""
        names = [(each.address, alias) for name, each in self.running.items() for alias in (name, *each.spec.aliases)]
        names += [(self.running[pod].address, service) for service, pod in self.services.items() if pod in self.running]
        for file, suffixes in (("hosts", ""), ("hosts-elsewhere", (".default", ".default.svc"))):
            lines = ["127.0.0.1 localhost", *(f"{address} {name}" for address, name in names if name.endswith(suffixes))]
            descriptor = os.open(os.path.join(self.directory, file), os.O_WRONLY | os.O_CREAT, 0o644)
            os.write(descriptor, "\n".join([*lines, ""]).ljust(4096, "\n").encode())
            os.close(descriptor)

    def create(self, spec, options):
        container = containers.Container(spec, next(NUMBERS), options, self.directory).__enter__()
        self.running[spec.name] = container
        self.publish_names()
        container.process.start()
        return container

    def delete(self, *names, signal="SIGTERM"):
        for name in names:
            self.running[name].end(signal)
        time.sleep(TEARDOWN)
        for name in names:
            self.running.pop(name).__exit__()
        self.publish_names()

    def until(self, what, condition, every=0.1):
        """Waits, and applies the restart policies meanwhile."""

        def step():
            self.restarts += sum(container.restart_if_exited() for container in self.running.values())
            return condition()

        return containers.until(what, step, every)

    def is_ready(self, name):
        container = self.running[name]
        return all(map(container.passes, container.spec.checks))

    def complete(self, name):
        """Waits until a job has succeeded, and deletes it."""
        job = self.running[name]
        self.until(f"{name} to complete; see {job.process.log}", job.process.has_ended)
        job.is_ready()
        self.running.pop(name).__exit__()
