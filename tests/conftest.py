"""The options and fixtures of all Python tests."""
import contextlib
import copy
import logging
import os
import re
import signal
from pathlib import Path

import pytest

from .stores import network
from .stores.stores import Quorate

PATHS = {
    "quorate": "the binary under test",
    "other": "the binary of release 0.2.0, with which chart-upgrade begins",
    "descriptors": "the protocol's descriptor set",
    "programs": "the directory with Milvus, Kubernetes or CoreDNS",
    "axe": "the script that checks accessibility",
    "fsfault": "the library of jepsen/faults/fsfault.c",
    "picture": "the file for a screenshot of the Keys page under Kubernetes; needs Chromium",
    "pictures": "the directory for screenshots of the console",
    **{name: f"the program {name}" for name in ("etcd", "etcdctl", "etcdutl", "helm", "kubectl", "minio", "prometheus")},
}


def pytest_addoption(parser):
    add = parser.getgroup("quorate").addoption
    for name, description in PATHS.items():
        add(f"--{name}", type=os.path.abspath, help=description)
    add("--only", default="", help="the parts to run, separated by commas or spaces")
    add("--minutes", type=float, default=5, help="how long each setup of Milvus has faults; 0 skips them")
    add("--silence", type=int, default=90, help="the seconds for which a host is lost")
    add("--seed", type=int, default=1, help="determines the steps of the model test")
    add("--rounds", type=int, default=5, help="how often each fault is injected under Kubernetes")
    add("--release", help="the release of Kubernetes")
    add("--ipv6", action="store_true", help="give the containers only IPv6 addresses")


def pytest_configure(config):
    # The tests name files from the root of the repository.
    os.chdir(Path(__file__).parents[1])
    # Fixtures then stop their processes.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # pymilvus logs every retry.
    logging.disable(logging.CRITICAL)


def part_of(item):
    """The name by which --only selects a test: its parameter, or else its name."""
    if hasattr(item, "callspec"):
        return item.callspec.id
    return item.name.removeprefix("test_").replace("_", "-")


def pytest_collection_modifyitems(config, items):
    parts = list(map(part_of, items))
    wanted = re.findall(r"[^,\s]+", config.option.only)
    if unknown := [name for name in wanted if name not in parts]:
        raise pytest.UsageError(f"there is no part {', '.join(unknown)}; the parts are {', '.join(parts)}")
    selected = [item for item in items if (part_of(item) in wanted if wanted else not item.get_closest_marker("on_request"))]
    config.hook.pytest_deselected(items=[item for item in items if item not in selected])
    items[:] = selected


def pytest_terminal_summary(terminalreporter):
    for report in terminalreporter.getreports("failed") + terminalreporter.getreports("error"):
        if directory := dict(report.user_properties).get("directory"):
            terminalreporter.write_line(f"logs and data are in {directory}")


@pytest.fixture(scope="session")
def options(pytestconfig):
    return pytestconfig.option


@pytest.fixture
def directory(tmp_path, record_property):
    """An empty directory, which is kept if the test fails."""
    record_property("directory", str(tmp_path))
    return str(tmp_path)


@pytest.fixture
def cluster(options, directory):
    """Starts three members of a kind of store, and returns it once it accepts writes. They are killed after the test."""
    with contextlib.ExitStack() as running:

        def start(kind=Quorate, settings=None):
            store = kind(getattr(options, kind.name), directory)
            if settings:
                store.configure(settings)
            return running.enter_context(store)

        yield start


@pytest.fixture(scope="session")
def bridge():
    """Gives each member of a store a network namespace of its own."""
    network.create()


@pytest.fixture
def clean_environment(monkeypatch):
    """Hides the caller's settings of etcd and Quorate."""
    for name in list(os.environ):
        if name.startswith(("ETCD_", "ETCDCTL_", "QUORATE_")):
            monkeypatch.delenv(name)


@pytest.fixture
def programs(options, directory, clean_environment):
    """The options, and `symlink`: the binary under the name `etcd`."""
    programs = copy.copy(options)
    programs.symlink = os.path.join(directory, "bin", "etcd")
    os.mkdir(os.path.dirname(programs.symlink))
    os.symlink(options.quorate, programs.symlink)
    return programs
