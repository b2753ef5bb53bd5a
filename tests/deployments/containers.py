"""Runs containers without an engine. Each has its own network, root directory, process ids and user."""
import contextlib
import glob
import os
import shutil
import signal
import subprocess
import time
import urllib.request
from dataclasses import dataclass, field

from . import images
from ..stores.processes import Process

# Seconds to wait for a container.
PATIENCE = 120
# No S3 client may look for a metadata service.
VARIABLES = {"PATH": images.PATH, "HOME": "/tmp", "AWS_EC2_METADATA_DISABLED": "true"}


@dataclass
class Volume:
    name: str
    read_only: bool = False
    # Its content when a container is created.
    files: dict = field(default_factory=dict)


@dataclass
class Spec:
    """A container as a compose file or the chart defines it. What is None comes from the image."""

    name: str
    image: str
    # The stage of the Dockerfile.
    target: str = None
    entrypoint: list = None
    command: list = None
    variables: dict = field(default_factory=dict)
    # More variables on an IPv6-only network. They may refer to $(POD_IP).
    ipv6_variables: dict = field(default_factory=dict)
    # Milvus's settings, by their dotted names.
    settings: dict = field(default_factory=dict)
    # Outside the default one, only host names with a namespace resolve.
    namespace: str = "default"
    # Host names other than `name`.
    aliases: list = field(default_factory=list)
    volumes: dict = field(default_factory=dict)
    user: int = None
    # Kubernetes's fsGroup, which owns the volumes.
    group: int = None
    read_only: bool = False
    # Health checks: a command as a list, or the `:PORT/PATH` of an HTTP request. A container without any is a job.
    checks: list = field(default_factory=list)
    # Containers that must be healthy, or have completed, before this one starts.
    after: list = field(default_factory=list)
    # The engine starts it again when it exits.
    restarts: bool = False
    stop_signal: str = "SIGTERM"
    grace_period: int = 10


def until(what, condition, every=0.5):
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {PATIENCE} s for {what}")
        time.sleep(every)
    return result


def ip(arguments):
    subprocess.run(["ip", *arguments.split()], check=True)


def address_of(number, has_ipv6):
    return f"fd52::{number}" if has_ipv6 else f"10.52.0.{number}"


def add_address(address, device, options=""):
    ip(f"{options} address add {address}/64 dev {device} nodad" if ":" in address else f"{options} address add {address}/24 dev {device}")


def create_bridge(has_ipv6=False):
    """With IPv6, the containers have no IPv4 address except loopback."""
    for kind in ("net", "mnt"):
        if os.path.samefile(f"/proc/self/ns/{kind}", f"/proc/{os.getppid()}/ns/{kind}"):
            raise RuntimeError("this would change the host's network; run make deployments-test")
    # For `ip netns`.
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
    ip("link set lo up")
    ip("link add containers address 02:00:00:00:00:01 type bridge mcast_snooping 0")
    add_address(address_of(1, has_ipv6), "containers")
    ip("link set containers up")


class Container:
    def __init__(self, spec, number, options, directory):
        self.spec, self.directory = spec, directory
        self.network, self.address = f"container{number}", address_of(number, options.ipv6)
        # The address in a URL.
        self.host = f"[{self.address}]" if options.ipv6 else self.address
        self.image = image = images.for_container(spec, options, directory)
        self.user = image.user if spec.user is None else spec.user
        # An entrypoint of the container also replaces the command of the image.
        if spec.entrypoint:
            command = spec.entrypoint + (spec.command or [])
        else:
            command = image.entrypoint + (spec.command or image.command)
        self.variables = {**VARIABLES, **image.variables, **spec.variables}
        if options.ipv6:
            self.variables |= {name: value.replace("$(POD_IP)", self.address) for name, value in spec.ipv6_variables.items()}
        for path, volume in spec.volumes.items():
            for name, content in volume.files.items():
                with open(os.path.join(self.volume(path, volume), name), "wb") as file:
                    file.write(content)
        self.process = Process(self.inside(command), os.path.join(directory, f"{spec.name}.log"))

    def volume(self, path, volume):
        """Creates the volume on its first use, with the owner that Docker or Kubernetes gives it."""
        local = os.path.join(self.directory, "volumes", volume.name)
        if not os.path.exists(local):
            os.makedirs(local)
            if self.spec.group:
                os.chown(local, 0, self.spec.group)
                os.chmod(local, 0o2770)
            elif path in self.image.owned:
                os.chown(local, self.image.user, self.image.user)
        return local

    def empty_volume(self, path):
        volume = self.spec.volumes[path]
        shutil.rmtree(self.volume(path, volume))
        self.volume(path, volume)

    def inside(self, command):
        """The command line that runs a command in this container."""
        spec, image = self.spec, self.image
        options = ["--die-with-parent", "--unshare-pid", "--as-pid-1", "--unshare-uts", "--hostname", spec.name]
        options += ["--proc", "/proc", "--dev", "/dev", "--perms", "1777", "--dir", "/tmp"]
        options += ["--symlink", "usr/bin", "/bin", "--dir", image.workdir, "--chdir", image.workdir]
        system = {path: path for path in ["/sys", *glob.glob("/lib*"), *glob.glob("/usr/lib*")]}
        hosts = "hosts" if spec.namespace == "default" else "hosts-elsewhere"
        files = {**system, "/etc/hosts": os.path.join(self.directory, hosts), **image.files}
        for path, local in files.items():
            options += ["--dir", os.path.dirname(path), "--ro-bind", local, path]
        for link, path in image.links.items():
            options += ["--symlink", path, link]
        for path, volume in spec.volumes.items():
            options += ["--dir", path, "--ro-bind" if volume.read_only else "--bind", self.volume(path, volume), path]
        if spec.read_only:
            options += ["--remount-ro", "/"]
        # Changing the user clears the parent-death signal.
        user = ["/usr/bin/setpriv", f"--reuid={self.user}", f"--regid={self.user}", "--clear-groups", "--pdeathsig=KILL"]
        variables = ["/usr/bin/env", "-i", *(f"{name}={value}" for name, value in self.variables.items())]
        return ["nsenter", f"--net=/run/netns/{self.network}", "bwrap", *options, *user, *variables, *command]

    def run(self, *command, timeout=30):
        return subprocess.run(self.inside(command), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=timeout)

    def passes(self, check):
        if isinstance(check, list):
            return self.run(*check).returncode == 0
        try:
            urllib.request.urlopen(f"http://{self.host}{check}", timeout=5).close()
            return True
        except OSError:
            return False

    def is_ready(self):
        """Whether it passes its health checks, or has completed if it is a job."""
        code = self.process.running.poll()
        if code is None:
            return bool(self.spec.checks) and all(map(self.passes, self.spec.checks))
        if code != 0 or self.spec.checks:
            raise RuntimeError(f"{self.spec.name} exited with code {code}; see {self.process.log}")
        return True

    def wait(self):
        until(f"{self.spec.name} to be ready", self.is_ready)

    def end(self, signal_name="SIGKILL"):
        """Signals the container's first process, and returns its exit code."""
        running = self.process.running
        if running is None or running.poll() is not None:
            return running and running.returncode
        with open(f"/proc/{running.pid}/task/{running.pid}/children") as file, contextlib.suppress(ProcessLookupError):
            for child in file.read().split():
                os.kill(int(child), signal.Signals[signal_name])
        try:
            return running.wait(self.spec.grace_period)
        except subprocess.TimeoutExpired:
            raise RuntimeError(f"{self.spec.name} still runs {self.spec.grace_period} s after {signal_name}") from None

    def restart_if_exited(self):
        """Applies the restart policy. Returns whether it started the container."""
        is_due = self.spec.restarts and self.process.has_ended()
        if is_due:
            self.process.start()
        return is_due

    @contextlib.contextmanager
    def disconnected(self):
        ip(f"link set {self.network} nomaster")
        yield
        ip(f"link set {self.network} master containers")

    def __enter__(self):
        name = self.network
        ip(f"netns add {name}")
        ip(f"link add {name} type veth peer name eth0 netns {name}")
        ip(f"link set {name} master containers up")
        add_address(self.address, "eth0", f"-n {name}")
        ip(f"-n {name} link set eth0 up")
        ip(f"-n {name} link set lo up")
        return self

    def __exit__(self, *_):
        self.end()
        ip(f"link delete {self.network}")
        ip(f"netns delete {self.network}")


def start(containers):
    """Starts the containers in the order of their dependencies, and waits until all are ready."""
    waiting = dict(containers)
    while waiting:
        batch = [each for each in waiting.values() if not waiting.keys() & each.spec.after]
        for container in batch:
            container.process.start()
        for container in batch:
            container.wait()
            del waiting[container.spec.name]


@contextlib.contextmanager
def running(specs, options, directory):
    """Yields the containers by name once all are ready."""
    with contextlib.ExitStack() as stack:
        containers = {
            spec.name: stack.enter_context(Container(spec, number, options, directory)) for number, spec in enumerate(specs, 2)
        }
        with open(os.path.join(directory, "hosts"), "w") as hosts:
            print("127.0.0.1 localhost", file=hosts)
            for name, container in containers.items():
                print(container.address, name, *container.spec.aliases, file=hosts)
        # The addresses were those of the previous deployment.
        ip("neighbour flush dev containers")
        start(containers)
        yield containers
