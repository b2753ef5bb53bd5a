"""An unmodified Milvus on three replicas of Quorate, which keep its metadata, and can be its DataCoord as well.

A user's steps must have the recorded answers. Then the leader is broken every 20 s while the Milvus is in use.
"""
import itertools
import json
import math
import os

import pytest

from . import host_loss
from . import model
from .backup import back_up_and_restore
from .doctor import examine_datacoord, examine_milvus
from .doctor_fixture import record
from .doctor_restarts import confirm_severities
from .faults import OF_DATA_NODE, OF_DATACOORD, of_leader
from .handoff import delete_before_handoff
from .lost_disks import lose_disks
from .objects import Bucket
from .own_clients import lose_leaders
from .reference import answers
from .secured import EXPECTED, port_problems
from .setups import S3, SETUPS, run
from .stalled_disks import stall_disks
from .takeover import move_and_return
from .trial import use_while_failing
from .volumes import use_volume_snapshots

pytestmark = pytest.mark.usefixtures("bridge")

RECORDED = os.path.join(os.path.dirname(__file__), "answers.jsonl")
# The lines that Milvus on etcd has instead when its files are in a bucket.
RECORDED_S3 = os.path.join(os.path.dirname(__file__), "answers-s3.jsonl")
# After this many different answers, later ones prove nothing.
DIFFERENT = 5
# In these a Milvus moves from its own DataCoord to the replicas and back.
TAKEOVERS = ["takeover", "takeover-standalone"]
# Each uses the setup of its name.
PARTS = ["store", "standalone", "secured", "cluster", *TAKEOVERS, "backup", "handoff"]
PARTS += [name + S3 for name in ("standalone", "cluster", "takeover", "backup")]
LOST_DISKS = ["lost-disks", "lost-disks-store"]
PARTS += [name + S3 for name in [*LOST_DISKS, "volumes"]]
PARTS += ["doctor", "doctor-etcd" + S3, "doctor-datacoord", "doctor-restarts"]
# Steps that run only when they are asked for. They show that the recorded answers are right.
MORE_PARTS = ["etcd", "etcd" + S3, "datacoords"]
# Rewrites the fixture in tests/data.
MORE_PARTS += ["doctor-fixture" + S3]
# The other parts of the model test are its controls and its long variants.
MODEL_PARTS = ["model", "model-cluster"]

# Seconds for which a leader is frozen that is the DataCoord. Milvus's sessions in the cluster must outlast it.
FROZEN = 5
FAULTS = {"standalone": of_leader(FROZEN), "cluster": [*of_leader(FROZEN), OF_DATA_NODE]}
# The longest time between two inserts with Quorate as the DataCoord, in seconds.
GAP = 3
# Seconds for which Milvus's own DataCoords are watched. The standby waits until the active one's session has expired.
TAKEOVER = 50


def compare(_, milvus):
    """What is wrong with the answers that a user gets."""
    with open(RECORDED) as file:
        recorded = file.read().splitlines()
    objects = milvus.objects
    if isinstance(objects, Bucket):
        with open(RECORDED_S3) as file:
            instead = {json.loads(line)["step"]: line for line in file.read().splitlines()}
        recorded = [instead.get(json.loads(line)["step"], line) for line in recorded]
    equal, different = 0, 0
    for wanted, line in itertools.zip_longest(recorded, answers(milvus.port, objects.staging, objects.publish)):
        if wanted == line:
            equal += 1
            continue
        different += 1
        print(f"different: {json.loads(wanted or line)['step']}\n  recorded  {wanted}\n  answered  {line}", flush=True)
        if different == DIFFERENT:
            print("the other steps are left out")
            break
    print(f"{equal} of {len(recorded)} lines equal", flush=True)
    return ["a user gets other answers than those recorded"] if different else []


def break_under(name, options, folder, faults, seconds, everything=True):
    """What clients get from a new Milvus under faults."""
    print(f"{seconds / 60:.3g} minutes of {SETUPS[name].told}, with faults", flush=True)
    return run(name, options, folder, lambda *both: use_while_failing(*both, faults, seconds, everything))


def break_stores(options, folder):
    """The leader under a Milvus that is its own DataCoord, with the replicas and with etcd."""
    results = {
        name: break_under(name, options, folder, of_leader(10), options.minutes * 60, everything=False)
        for name in ("store", "etcd")
    }
    print("gaps are times between two changes of metadata, by what was done to the leader")
    show(results, "changes")
    return [*store_problems(**results)]


def break_datacoord(name, options, folder, baseline):
    """The leader that is the DataCoord, and the active one of Milvus's own DataCoords as often as the leader is killed."""
    result = break_under(name, options, folder, FAULTS[name], options.minutes * 60)
    try:
        # A killed DataCoord is not started again, so each kill needs a new Milvus.
        kills = math.ceil((options.minutes * 60 - OF_DATACOORD.second) / 60)
        for kill in range(len(baseline) + 1, kills + 1):
            baseline[f"datacoords-{kill}"] = break_under("datacoords", options, folder, [OF_DATACOORD], TAKEOVER)
    finally:
        print("gaps are times between two inserts, by what was done to the leader, or to the active DataCoord")
        show({name: result, **baseline}, "inserts")
    return list(datacoord_problems(name, result))


def use_secured(store, milvus, minutes):
    """Checks what each port accepts, then breaks the leader for at most a minute."""
    found = list(port_problems(store))
    print(f"{len(EXPECTED)} requests to the ports of each replica: {len(found)} unexpected results", flush=True)
    if found or not minutes:
        return found
    result = use_while_failing(store, milvus, of_leader(FROZEN), min(minutes, 1) * 60, everything=True)
    show({"secured": result}, "inserts")
    return list(datacoord_problems("secured", result))


def show(results, gaps):
    """`gaps` names the field with the gaps that count."""
    faults = list(dict.fromkeys(fault for result in results.values() for fault in getattr(result, gaps)))
    numbers = ["faults", "ended", "inserted", "deleted", "flushes", "compactions", "missing", "surplus"]
    lines = [["", *numbers, *faults]]
    for name, result in results.items():
        result = result._replace(ended=len(result.ended))
        found = getattr(result, gaps)
        told = [f"{found[fault]:.1f} s" if fault in found else "" for fault in faults]
        lines.append([name, *(str(getattr(result, number)) for number in numbers), *told])
    widths = [max(map(len, column)) for column in zip(*lines)]
    for line in lines:
        print("  ".join(text.rjust(width) for text, width in zip(line, widths)), flush=True)


def problems(name, result):
    """What must never be, whatever is broken."""
    if result.ended:
        yield f"{name}: these processes of Milvus ended: {', '.join(result.ended)}"
    if result.missing or result.surplus:
        yield (
            f"{name}: {result.missing} acknowledged rows are missing, and {result.surplus} are doubled, or there after "
            "their delete"
        )


def store_problems(store, etcd):
    yield from problems("store", store)
    if not (store.inserted and etcd.inserted):
        yield "no rows were written with Quorate, or none with etcd: this proves nothing"
    if store.changes["longest gap"] >= etcd.changes["longest gap"]:
        yield "metadata could not be changed for longer than with etcd"


def datacoord_problems(name, result):
    yield from problems(name, result)
    if not (result.deleted and result.flushes and result.compactions):
        yield f"{name}: no delete, no flush or no compaction was acknowledged: this proves nothing"
    for fault, gap in result.inserts.items():
        if gap > GAP:
            yield f"{name}: {gap:.1f} s between two inserts ({fault}), and {GAP} s are allowed"


def parts(usual, known):
    """Parameters, of which only the usual ones run by default."""
    return [name if name in usual else pytest.param(name, marks=pytest.mark.on_request) for name in known]


@pytest.fixture
def faults(options):
    if not options.minutes:
        pytest.skip("MINUTES=0 leaves out the faults")


@pytest.fixture(scope="module")
def baseline():
    """The results of Milvus's own DataCoords, which are measured only once."""
    return {}


@pytest.mark.parametrize("part", parts(PARTS, PARTS + MORE_PARTS))
def test_setup(part, options, directory):
    uses = {**dict.fromkeys(TAKEOVERS, move_and_return), "backup": back_up_and_restore, "handoff": delete_before_handoff}
    # Milvus's own DataCoord brings deleted rows back when it is killed during compactions, also without any restore.
    uses.update({"lost-disks": lose_disks, "lost-disks-store": lambda *both: lose_disks(*both, deletes=False)})
    uses["secured"] = lambda *both: use_secured(*both, options.minutes)
    uses.update(dict.fromkeys(["doctor", "doctor-etcd"], lambda *both: examine_milvus(options.quorate, *both)))
    uses["doctor-datacoord"] = lambda *both: examine_datacoord(options.quorate, *both)
    uses["doctor-restarts"] = lambda *both: confirm_severities(options.quorate, *both)
    uses["volumes"] = use_volume_snapshots
    uses["doctor-fixture"] = record
    setup = part.removesuffix(S3)
    print(f"a user of {SETUPS[setup].told}, some minutes", flush=True)
    assert list(run(part, options, directory, uses.get(setup, compare))) == []


@pytest.mark.parametrize("part", parts(MODEL_PARTS, model.PARTS))
def test_model(part, options, directory):
    assert list(model.run_part(part, options, directory)) == []


def test_stalled_disks(options, directory):
    assert list(stall_disks(options, directory)) == []


@pytest.mark.parametrize("part", host_loss.PARTS)
def test_host_loss(part, options, directory, faults):
    assert list(host_loss.run_part(part, options, directory)) == []


def test_host_loss_own_clients(options, directory, faults):
    assert list(lose_leaders(options, directory)) == []


def test_store_faults(options, directory, faults):
    assert list(break_stores(options, directory)) == []


@pytest.mark.parametrize("setup", FAULTS, ids="{}-faults".format)
def test_datacoord_faults(setup, options, directory, faults, baseline):
    assert list(break_datacoord(setup, options, directory, baseline)) == []
