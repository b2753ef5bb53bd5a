"""Injects faults into three members that started from etcd's flags. Each must fire etcd's matching alerts, and no others."""
import contextlib
import os
import re
import time

from ..etcd_command.calls import Rejected, b64, post
from ..etcd_command.clients import Client
from ..etcd_command.commands import TIMEOUT, eventually
from ..etcd_command.nodes import Nodes, serve_all
from ..stores.polling import until
from .prometheus import RULES, Prometheus
from ..stores.stores import ETCD

QUOTA, LARGE_VALUE = 4 << 20, "x" * (32 << 10)
# More than the longest window of the rules, in seconds.
HEALTHY_SAMPLES = 20


class Load(Client):
    """Uses one member. A third of the requests fail by the client's own fault, which is no reason for an alert."""

    def __init__(self, node):
        super().__init__()
        self.host, self.value = node.host, "small"

    def step(self):
        put = {"key": b64(f"load/{self.host}"), "value": b64(self.value)}
        for path, request in (("kv/put", put), ("kv/range", {"key": put["key"]}), ("kv/put", {**put, "lease": 1})):
            with contextlib.suppress(OSError, Rejected):
                post(self.host, path, request)
        self.stopping.wait(0.1)


class Monitored:
    """The members, their clients and their Prometheus."""

    def __init__(self, nodes, loads, prometheus):
        self.nodes, self.loads, self.prometheus = nodes, loads, prometheus

    def by_role(self):
        """The leader, then the followers."""

        def find():
            statuses = {node: post(node.host, "maintenance/status", {}) for node in self.nodes}
            leaders = [node for node, status in statuses.items() if status.get("leader") == status["header"]["member_id"]]
            assert len(leaders) == 1, f"there are {len(leaders)} leaders"
            return leaders + [node for node in self.nodes if node not in leaders]

        return eventually(find)

    def until_series(self, expression):
        until(lambda: self.prometheus.query(expression), expression, TIMEOUT)


@contextlib.contextmanager
def no_fault(cluster):
    puts = 'grpc_server_handled_total{grpc_method="Put", grpc_code="NotFound"}'
    cluster.until_series(f"count(count_over_time({puts}[1h]) >= {HEALTHY_SAMPLES}) == 3")
    yield


@contextlib.contextmanager
def killed_follower(cluster):
    follower = cluster.by_role()[1]
    follower.kill()
    yield
    follower.serve(follower.programs.symlink)


@contextlib.contextmanager
def lost_quorum(cluster):
    lost = cluster.by_role()[:2]
    for node in lost:
        node.kill()
    yield
    serve_all(lost, lost[0].programs.symlink)


@contextlib.contextmanager
def moving_leader(cluster):
    for _ in range(4):
        leader, follower, _ = cluster.by_role()
        target = int(post(follower.host, "maintenance/status", {})["header"]["member_id"])
        leader.ctl("move-leader", f"{target:x}")
        cluster.until_series(f'etcd_server_is_leader{{instance="{target_of(follower)}"}} == 1')
    yield


@contextlib.contextmanager
def slow_disk(cluster):
    follower = cluster.by_role()[1]
    faults_of(follower).write_text("sync_ms=700")
    yield
    (slow,) = cluster.prometheus.query('ALERTS{alertname="SlowFsync"}')
    assert slow["instance"] == target_of(follower), f"the alert names {slow['instance']}"
    faults_of(follower).write_text("sync_ms=0")


@contextlib.contextmanager
def full_quota(cluster):
    for load in cluster.loads:
        load.value = LARGE_VALUE
    yield
    # QuorateAlarm in cluster/prometheus/alerts.yml fires on this.
    cluster.until_series('quorate_alarm{alarm="quota-full"} == 1')
    for load in cluster.loads:
        load.value = "small"
    leader = cluster.by_role()[0]
    leader.ctl("compact", "--physical", str(leader.json("del", "--prefix", "load/")["header"]["revision"]))
    leader.ctl("alarm", "disarm")


DOWN = {"MemberDown", "MemberUnreachable"}
FAULTS = {
    no_fault: set(),
    killed_follower: DOWN,
    moving_leader: {"LeaderChanges"},
    slow_disk: {"SlowFsync"},
    full_quota: {"QuotaLow", "FailedRequests"},
    lost_quorum: {"NoLeader", *DOWN},
}
# Requests fail for a few seconds, until the last member closes its client connections.
SIDE_EFFECTS = {lost_quorum: {"FailedRequests"}}


def target_of(node):
    """The client URL, as with etcd's default flags. It must serve metrics even without a leader."""
    return f"{node.host}:{ETCD}"


def faults_of(node):
    """The control file of jepsen/faults/fsfault.c."""
    return node.log.with_suffix(".faults")


def check(cluster, fault, expected):
    prometheus, start = cluster.prometheus, time.monotonic()

    def check_firing():
        silent = expected - prometheus.firing()
        assert not silent, f"{fault.__name__} does not fire {sorted(silent)}"

    with fault(cluster):
        eventually(check_firing)
    until(lambda: not prometheus.alerts(), f"the alerts of {fault.__name__} to end", TIMEOUT)
    fired = prometheus.fired_since(start)
    assert fired - SIDE_EFFECTS.get(fault, set()) == expected, f"{fault.__name__} fired {sorted(fired)} instead of {sorted(expected)}"
    print(f"{fault.__name__}: fires {', '.join(sorted(fired)) or 'nothing'} ({time.monotonic() - start:.0f} s)", flush=True)


def test_alerts(programs, directory):
    untested = set(re.findall(r"alert: (\w+)", RULES.read_text())).difference(*FAULTS.values())
    assert not untested, f"no fault fires {untested}"
    with contextlib.ExitStack() as stack:
        nodes = stack.enter_context(Nodes(programs, directory))
        members = nodes.cluster("member")
        for node in members:
            node.flags |= {"quota-backend-bytes": QUOTA, "election-timeout": 1000}
            faults_of(node).touch()
            shim = {"LD_PRELOAD": programs.fsfault, "FSFAULT_PREFIX": node.data_dir, "FSFAULT_CTL": faults_of(node)}
            node.options["env"] = {**os.environ, **shim}
        serve_all(members, programs.symlink)
        loads = [stack.enter_context(Load(node)) for node in members]
        targets = [target_of(node) for node in members]
        prometheus = stack.enter_context(Prometheus(programs.prometheus, directory, f"{next(nodes.hosts)}:{ETCD}", targets))
        for fault, expected in FAULTS.items():
            check(Monitored(members, loads, prometheus), fault, expected)
