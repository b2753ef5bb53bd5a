"""A Kubernetes on three replicas of Quorate, and one on three members of etcd.

A session of kubectl must print the same on both, and kubeadm must take the replicas as its etcd. Then members of both are
broken in turns while clients use each Kubernetes. Nothing acknowledged may be lost, doubled or stale, and the longest time
without an acknowledged change may not be longer with Quorate.
"""
import difflib
import os
import statistics

import pytest

from .faults import FAULTS, measure
from .helm_chart import install_chart
from .keyspace import inspect_keys
from .kubeadm import objections
from .kubeadm_local import run_local
from .large import list_large
from .lost_disks import lose_disks
from .move import move
from .steps import session
from ..stores.stores import Etcd, Quorate
from .system import AtWork, System

pytestmark = pytest.mark.usefixtures("bridge")
# Each of these starts its own Kubernetes, and yields what is wrong.
PARTS = {
    "kubeadm-local": run_local,
    "move": move,
    "lost-disks": lose_disks,
    "keys": inspect_keys,
    "large": list_large,
    "chart": install_chart,
}


def compare_steps(quorate, etcd, options):
    """What kubectl prints otherwise on Quorate."""
    both = [list(session(options.kubectl, each.kubernetes.access, each.folder)) for each in (etcd, quorate)]
    wanted, printed = ("\n".join(each).splitlines() for each in both)
    if wanted == printed:
        print(f"{len(both[0])} commands of kubectl print what they print with etcd", flush=True)
        return []
    print(*difflib.unified_diff(wanted, printed, "etcd", "quorate", lineterm=""), sep="\n", flush=True)
    return ["kubectl prints something else than with etcd"]


def ask_kubeadm(quorate, options):
    found = objections(os.path.join(options.programs, "kubeadm"), options.release, quorate.folder, quorate.store)
    if not found:
        print("kubeadm takes the replicas as an external etcd", flush=True)
    return [f"kubeadm does not take the replicas: {text}" for text in found]


def break_both(quorate, etcd, options):
    """Breaks both in turns. Returns what is wrong."""
    systems = [quorate, etcd]
    for system in systems:
        system.prepare()
    calm = []
    gaps = {system.name: {fault.name: [] for fault in FAULTS} for system in systems}
    ended = {system.name: [] for system in systems}
    for number in range(1, options.rounds + 1):
        print(f"round {number} of {options.rounds}", flush=True)
        for system in systems:
            with AtWork(system):
                for fault in FAULTS:
                    before, gap = measure(fault, system)
                    calm.append(before)
                    gaps[system.name][fault.name].append(gap)
                    ended[system.name] += system.kubernetes.restart_ended()
        # Who goes first changes from round to round.
        systems.reverse()
    for system in systems:
        system.finish()
    for system in (quorate, etcd):
        tell_work(system, ended[system.name])
    return [*problems(quorate, etcd, ended), *compare_gaps(gaps, max(calm))]


def tell_work(system, ended):
    print(
        f"{system.name}: {len(system.times)} changes, {sum(writer.lists for writer in system.writers)} lists compared, "
        f"{system.cached_lists()} of them and others from the cache, {system.watcher.events} events watched, "
        f"{system.pager.read} lists read by pages, {system.deployer.deleted} deployments made and deleted, "
        f"{len(ended)} processes ended by themselves",
        flush=True,
    )


def problems(quorate, etcd, ended):
    for system in (quorate, etcd):
        if system.wrong:
            yield f"{system.name}: {len(system.wrong)} times something was lost, doubled or stale"
        if not (system.times and system.watcher.events and system.pager.read and system.deployer.deleted):
            yield f"{system.name}: the clients did too little to prove anything"
    if ended["quorate"]:
        yield f"these processes of the Kubernetes on Quorate ended: {', '.join(ended['quorate'])}"
    if not quorate.cached_lists():
        yield "the API server answers no list from its cache"


def compare_gaps(gaps, noise):
    """Prints the gaps, and yields those that are longer with Quorate by more than the longest one without a fault."""
    print("longest time without an acknowledged change: median, longest", flush=True)
    print(f"{'':>24}{'quorate':>20}{'etcd':>20}")
    for fault in FAULTS:
        ours, theirs = (gaps[name][fault.name] for name in ("quorate", "etcd"))
        told = [f"{statistics.median(each):.2f} s, {max(each):.2f} s" for each in (ours, theirs)]
        print(f"{fault.name:>24}{told[0]:>20}{told[1]:>20}", flush=True)
        if statistics.median(ours) > statistics.median(theirs) + noise:
            yield f"{fault.name}: the gap is longer than with etcd"
    print(f"longest without a fault: {noise:.2f} s", flush=True)


@pytest.fixture
def on_quorate(options, directory):
    with System(Quorate, options, directory) as system:
        yield system


@pytest.fixture
def on_etcd(options, directory):
    with System(Etcd, options, directory) as system:
        yield system


@pytest.mark.parametrize("part", PARTS)
def test_kubernetes(part, options, directory):
    assert list(PARTS[part](options, directory)) == []


def test_steps(on_quorate, on_etcd, options):
    assert compare_steps(on_quorate, on_etcd, options) == []


def test_kubeadm(on_quorate, options):
    assert ask_kubeadm(on_quorate, options) == []


def test_faults(on_quorate, on_etcd, options):
    assert break_both(on_quorate, on_etcd, options) == []
