"""Scales and damages the chart and the compose file under a client that records its writes."""
import contextlib
import json
import os
import time
from pathlib import Path

from . import chart
from . import compose
from .engine import Engine
from .release import Release
from .writer import Writer

DATA = "/var/lib/quorate"
PODS = [f"quorate-{number}" for number in range(5)]
# The longest time without an acknowledged write, in seconds.
GAP_MAX = 1


def status(container):
    """`quorate status` as typed, if it reports a serving cluster and nothing to attend to."""
    done = container.run("quorate", "status", "--output=json")
    with open(os.path.join(container.directory, "status.log"), "w") as log:
        log.write(done.stdout + done.stderr)
    return done.returncode == 0 and json.loads(done.stdout)


def settle(engine, container, count):
    """Waits until there are `count` members, and all are healthy voters. Returns them."""

    def members():
        replicas = [each for each in (status(container) or {}).get("replicas", []) if each["peer_address"]]
        return len(replicas) == count and all(each["voter"] and each["takes_part"] for each in replicas) and replicas

    return engine.until(f"{count} healthy voters; see status.log", members, every=0.5)


@contextlib.contextmanager
def step(name, release, writer, count):
    began, _ = time.monotonic(), writer.take_gap()
    yield
    settle(release.engine, release.pods()[0], count)
    release.until_ready()
    gap, missing = writer.take_gap(), sum(map(writer.missing, release.pods()))
    print(f"{name}: {time.monotonic() - began:.0f} s; longest gap {gap:.2f} s; {missing} of {len(writer.acknowledged)} writes lost", flush=True)
    assert not missing, "acknowledged writes are lost"
    assert gap <= GAP_MAX, f"no write was acknowledged for {gap:.2f} s"


def lead(release, pod):
    node = str(release.members()[pod]["node_id"])
    release.engine.until(f"quorate-{pod} to lead", lambda: release.command("leader", "transfer", "--to", node).returncode == 0)


def lose_volumes(release, *pods):
    lost = [release.pods()[pod] for pod in pods]
    release.delete(*pods, signal="SIGKILL")
    for pod, container in zip(pods, lost):
        container.empty_volume(DATA)
        release.create(pod)


def scaling(options, directory):
    with Engine(directory) as engine:
        release = Release(engine)
        release.interrupts = True
        release.upgrade(chart.CHART, options)
        first = release.pods()[0]
        with Writer(engine, PODS) as writer:
            engine.until("the first write", lambda: writer.acknowledged)
            for count, interrupts in ((5, False), (3, False), (5, True), (1, True), (3, True)):
                before, release.interrupts = len(release.pods()), interrupts
                with step(f"{before} -> {count} members{', killed at each step' if interrupts else ''}", release, writer, count):
                    lead(release, before - 1)
                    release.upgrade(chart.CHART, options, f"replicas.count={count}")
        assert release.pods()[0] is first, "scaling has restarted quorate-0"
        assert set(release.killed) == {"form", "add", "promote", "transfer", "remove"}, release.killed
        print(f"`member apply` was killed {len(release.killed)} times", flush=True)

        members = {pod: member["node_id"] for pod, member in release.members().items()}
        for count in (2, 0, 3):
            release.scale(count)
        settle(engine, release.pods()[0], 3)
        assert {pod: member["node_id"] for pod, member in release.members().items()} == members
        assert not writer.missing(release.pods()[0])
        print("`kubectl scale` to 2, 0 and 3 keeps the members and the writes", flush=True)


def volumes(options, directory):
    with Engine(directory) as engine:
        release = Release(engine)
        release.upgrade(chart.CHART, options)
        with Writer(engine, PODS) as writer:
            engine.until("the first write", lambda: writer.acknowledged)
            for role, pod in (("the leader", 0), ("a follower", 2)):
                old = release.members()[pod]["node_id"]
                with step(f"lost volume of {role}", release, writer, 3):
                    lead(release, 0)
                    lose_volumes(release, pod)
                assert release.members()[pod]["node_id"] != old
                engine.until("its event", lambda old=old: f"replaced replica {old}," in release.command("events").stdout)
            lead(release, 1)
        lose_quorum(release, writer, options)


def lose_quorum(release, writer, options):
    """Two of three volumes are lost. quorate-1 has led since the last write, and so has all."""
    engine = release.engine
    cluster = engine.until("a healthy cluster", lambda: status(release.pods()[0]))
    lose_volumes(release, 0, 2)
    job = engine.running[release.upgrade(chart.CHART, options, "jobs.podAnnotations.run=again", wait=False)]
    engine.until("the Job to name the cause", lambda: "2 of 3 voters have lost their data" in Path(job.process.log).read_text())
    # Many rounds of the leader's loop and of the Job.
    time.sleep(5)
    shown = json.loads(release.command("status", "--output=json").stdout)
    assert "stop quorate-1.quorate-peers:13333, run `quorate recover`" in shown["reason"], shown["reason"]
    assert "member remove" not in json.dumps(shown), shown
    assert sorted(each["role"] == "waiting for init" for each in shown["replicas"]) == [False, True, True], shown
    assert shown["cluster_id"] == cluster["cluster_id"] and not job.process.has_ended()
    print("two of three volumes lost: nothing is replaced, and no cluster is formed", flush=True)

    engine.delete(job.spec.name)
    job = release.upgrade(chart.CHART, options, "replicas.recover.pod=quorate-1", f"replicas.recover.clusterId={shown['cluster_id']}", wait=False)
    release.delete(1)
    release.create(1)
    engine.complete(job)
    settle(engine, release.pods()[0], 3)
    recovered = status(release.pods()[0])["cluster_id"]
    release.delete(1)
    release.create(1)
    settle(engine, release.pods()[1], 3)
    assert status(release.pods()[1])["cluster_id"] == recovered != shown["cluster_id"]
    assert not sum(map(writer.missing, release.pods()))
    print("replicas.recover: three members again, with every write", flush=True)


def compose_file(options, directory):
    specs = {spec.name: spec for spec in compose.read("cluster/compose/compose.yaml")}
    with Engine(directory) as engine:
        engine.complete(engine.create(specs.pop("certs"), options).spec.name)
        for spec in specs.values():
            engine.create(spec, options)
        engine.complete("init")
        before = settle(engine, engine.running["quorate-1"], 3)
        lost = engine.running["quorate-1"]
        engine.delete("quorate-1", signal="SIGKILL")
        lost.empty_volume(DATA)
        after = settle(engine, engine.create(specs["quorate-1"], options), 3)
        assert len({each["node_id"] for each in before + after}) == 4
        engine.until("both data nodes", lambda: (status(engine.running["quorate-1"]) or {}).get("data_nodes") == 2)
        print("compose.yaml: the cluster is formed, `status` works as typed, and a lost volume is replaced", flush=True)


CASES = {"chart-scaling": scaling, "chart-volumes": volumes, "compose": compose_file}
