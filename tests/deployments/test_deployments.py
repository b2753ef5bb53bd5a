"""Runs each deployment of cluster/milvus: inserts rows, kills and disconnects replicas, inserts more and counts them.

The cases of membership.py and upgrades.py run without Milvus.
"""
import contextlib
import functools
import json
import os
import time
import urllib.request
from dataclasses import dataclass, field
from pathlib import Path

import grpc
import pytest
from pymilvus import Collection, MilvusException, connections, utility

from . import chart
from . import compose
from . import containers
from . import images
from . import membership
from ..stores import polling
from . import procedures
from . import upgrades
from .containers import PATIENCE, until
from ..milvus.writers import DIMENSIONS, collection

STORE, DATACOORD = "cluster/milvus/store", "cluster/milvus/datacoord"
ROWS = 1000
# Seconds: Milvus's default common.session.ttl, and the longest allowed insert after the loss of the leader's host.
SESSION_TTL, GAP = 30, 3
CHART_SIDECAR = "quorate-sidecar.default:13335"
CERTS = "/etc/quorate/certs"


@dataclass
class Case:
    read: callable
    # The options that `quorate status` needs in a replica's container.
    operator: list = field(default_factory=list)
    has_roles: bool = False
    # Where Milvus must find the DataCoord, if that is Quorate.
    datacoord: str = None


CASES = {
    "etcd-image": Case(lambda: compose.read("tests/deployments/etcd-image.yaml"), ["--endpoints=etcd:2379"]),
    "compose-single": Case(lambda: compose.read(f"{STORE}/compose-single.yaml")),
    "compose-store": Case(lambda: compose.read(f"{STORE}/compose.yaml")),
    "compose-datacoord": Case(lambda: compose.read(f"{DATACOORD}/compose.yaml"), has_roles=True, datacoord="sidecar:13335"),
    "chart-store": Case(lambda: chart.read(STORE), has_roles=True),
    "chart-datacoord": Case(lambda: chart.read(DATACOORD), has_roles=True, datacoord=CHART_SIDECAR),
    "chart-without-tls": Case(
        lambda: chart.read(DATACOORD, "tls.clients=false", "etcd.insecure=false", "milvus.dataCoordPort=0"), datacoord=CHART_SIDECAR
    ),
}


def is_leader(replica):
    try:
        with urllib.request.urlopen(f"http://{replica.host}:2379/v3/maintenance/status", b"{}", timeout=2) as response:
            status = json.load(response)
    except OSError:
        return False
    return status.get("leader") == status["header"]["member_id"]


def find_leader(case, replicas):
    leader = until("a leader", lambda: next(filter(is_leader, replicas), None))
    if case.datacoord:
        session = leader.run("etcdctl", "get", "by-dev/meta/session/datacoord", "--print-value-only").stdout
        assert json.loads(session)["Address"] == case.datacoord, f"the DataCoord is {session}"
    return leader


def insert(rows, first):
    keys = list(range(first, first + ROWS))
    # A retry could store the rows twice.
    rows.insert([keys, [[float(key)] * DIMENSIONS for key in keys]], timeout=PATIENCE, retry_times=0)


def check_count(rows, expected):
    count = rows.query("", output_fields=["count(*)"], timeout=PATIENCE)[0]["count(*)"]
    assert count == expected, f"Milvus has {count} rows instead of {expected}"


def survive_leader(case, replicas):
    """Returns the seconds from the kill until rows were inserted and metadata was changed."""
    rows = collection("rows")
    rows.create_index("v", {"index_type": "FLAT", "metric_type": "L2", "params": {}}, timeout=PATIENCE)
    rows.load(timeout=PATIENCE)
    insert(rows, 0)

    killed = find_leader(case, replicas)
    killed.end()
    began = time.monotonic()
    if len(replicas) == 1:
        killed.process.start()
    insert(rows, ROWS)
    utility.create_alias("rows", "alias", timeout=PATIENCE)
    gap = time.monotonic() - began
    check_count(rows, 2 * ROWS)

    # Now the rows come from MinIO, by the metadata that the new leader has.
    rows.flush(timeout=PATIENCE)
    rows.release(timeout=PATIENCE)
    rows.load(timeout=PATIENCE)
    check_count(rows, 2 * ROWS)
    find_leader(case, replicas)
    if len(replicas) > 1:
        # It returns without its data, and must be replaced.
        killed.empty_volume("/var/lib/quorate")
        killed.process.start()
    return gap


def survive_host(case, replicas, sidecar):
    """Returns the seconds from the loss of the leader's host until rows were inserted."""
    rows = collection("host")
    # After a flush, the data node is known to watch the channels.
    insert(rows, ROWS)
    rows.flush(timeout=PATIENCE)
    if not case.datacoord:
        # Milvus's own DataCoord does not retry the etcd write that opens a segment (docs/sidecar.md).
        insert(rows, 2 * ROWS)
    leader = find_leader(case, replicas)
    with leader.disconnected():
        began = time.monotonic()
        insert(rows, 0)
        gap = time.monotonic() - began
        reset = f"{leader.host}:2379 is not used: it does not respond"
        until("the sidecar to reset the connections", lambda: reset in Path(sidecar.process.log).read_text())
        rows.flush(timeout=PATIENCE)
    assert gap <= GAP, f"an insert took {gap:.1f} s after the leader's host was lost"
    return gap


def survive_quorum(replicas, milvus):
    """Only the restart policy acts on Milvus. Returns its restarts, and the seconds from the quorum's return until it serves."""
    restarts, lost = 0, replicas[: len(replicas) // 2 + 1]
    for replica in lost:
        replica.end()
    for _ in range(2 * SESSION_TTL):
        time.sleep(1)
        restarts += milvus.restart_if_exited()
    for replica in lost:
        replica.process.start()
    began = time.monotonic()

    def serves():
        nonlocal restarts
        restarts += milvus.restart_if_exited()
        # Until Milvus notices that its sessions are lost, it may still serve a query.
        if not restarts:
            return None
        with contextlib.suppress(MilvusException, grpc.RpcError):
            connections.disconnect("default")
            connections.connect(host=milvus.host, port=19530, timeout=2)
            return Collection("rows", timeout=2).query("pk == 0", timeout=2)

    polling.until(serves, "Milvus to serve again", 2 * PATIENCE, 1)
    gap = time.monotonic() - began
    rows = Collection("rows")
    insert(rows, 2 * ROWS)
    rows.flush(timeout=PATIENCE)
    check_count(rows, 3 * ROWS)
    return restarts, gap


def check_operators(case, replica):
    """The documented status command reports no alarm. With roles, only the client with a certificate is an operator."""

    def is_healthy():
        status = replica.run("quorate", "status", *case.operator)
        with open(os.path.join(replica.directory, "status.log"), "w") as log:
            log.write(status.stdout + status.stderr)
        return status.returncode == 0

    until("`quorate status` to succeed; see status.log", is_healthy)
    if case.has_roles:
        token = replica.run("quorate", "tokens", "create", "--role=operator", "--name=admin", *case.operator)
        assert token.returncode == 0, f"the operator cannot create a token: {token.stderr}"
        keys = [name for name in replica.run("ls", CERTS).stdout.split() if name.endswith("key.pem")]
        assert keys and all(name == "key.pem" or name.startswith("quorate-") for name in keys), f"a replica has the keys {keys}"
        anonymous = replica.run("env", "-i", "/usr/bin/quorate", "status", f"--tls-ca={CERTS}/ca.pem")
        assert anonymous.returncode != 0 and "has no token" in anonymous.stderr, f"without credentials: {anonymous.stderr}"


def run(name, options, directory):
    case, began = CASES[name], time.monotonic()
    specs = case.read()
    milvus = next(spec for spec in specs if spec.name == "milvus")
    # Milvus 2.3.5 lacks Woodpecker, and uses its default message queue.
    milvus.variables.pop("MQ_TYPE", None)
    with containers.running(specs, options, directory) as running:
        ready = time.monotonic() - began
        replicas = [each for each in running.values() if each.spec.image.startswith("quorate") and each.spec.checks]
        sidecar = next((each for each in replicas if each.spec.name.endswith("sidecar")), None)
        replicas = [each for each in replicas if each is not sidecar]
        connections.connect(host=running["milvus"].host, port=19530, timeout=PATIENCE)
        try:
            gap = survive_leader(case, replicas)
            for replica in replicas:
                replica.wait()
            if len(replicas) > 1:
                print(f"{name}: inserts {survive_host(case, replicas, sidecar):.1f} s after the leader's host was lost", flush=True)
            if name.startswith("compose"):
                restarts, seconds = survive_quorum(replicas, running["milvus"])
                print(f"{name}: Milvus serves {seconds:.0f} s after a lost quorum returned, with {restarts} restarts", flush=True)
        finally:
            connections.disconnect("default")
        for container in running.values():
            container.wait()
        check_operators(case, replicas[0])
        # How a stand-in stops says nothing about the deployment.
        running["milvus"].end(milvus.stop_signal if milvus.image == images.MILVUS else "SIGKILL")
        for replica in replicas:
            code = replica.end(replica.spec.stop_signal)
            assert code == 0, f"{replica.spec.name} stopped with code {code}"
    print(
        f"{name}: healthy after {ready:.0f} s; writes {gap:.1f} s after the leader was killed; "
        f"{2 * ROWS} of {2 * ROWS} rows; {time.monotonic() - began:.0f} s in all",
        flush=True,
    )


OTHER_CASES = membership.CASES | upgrades.CASES | procedures.CASES


@pytest.fixture(scope="module", autouse=True)
def containers_network(options):
    if options.ipv6 and options.other:
        pytest.exit("release 0.2.0 does not listen on IPv6; omit OTHER", pytest.ExitCode.USAGE_ERROR)
    # No proxy is reachable from the bridge.
    os.environ["no_proxy"] = "*"
    os.environ["no_grpc_proxy"] = "10.52.0.0/24,fd52::/64"
    # The containers' users read files that the test creates.
    os.umask(0o022)
    print("Milvus is always standalone 2.3.5, also where the deployment names 2.6 or a Milvus cluster.", flush=True)
    containers.create_bridge(options.ipv6)


@pytest.mark.parametrize("case", [*OTHER_CASES, *CASES])
def test_deployment(case, options, directory):
    OTHER_CASES.get(case, functools.partial(run, case))(options, directory)
