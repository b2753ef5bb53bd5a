"""What runs together: a store, a Milvus on it, and whoever is its DataCoord."""
import os
import tempfile
from collections import namedtuple
from contextlib import ExitStack

from . import model_settings
from .kafka import Kafka
from .objects import Bucket, Directory
from .secured import SecuredQuorate
from .server import CLUSTER, CLUSTER_AND_DATACOORD, CLUSTER_AND_DATACOORDS, STANDALONE, Milvus
from ..stores.sidecar import Sidecar
from ..stores.stores import Etcd, Quorate, own_hosts

# `roles` are those of Milvus's processes; `is_datacoord` says whether the store is also its DataCoord.
Setup = namedtuple("Setup", "told store roles is_datacoord settings members replica_settings", defaults=[3, {}])

# What docs/milvus.md tells operators to set when Quorate is the DataCoord.
FOLLOW = {
    "dataCoord.enableActiveStandby": True,
    "grpc.client.initialBackOff": 0.05,
    "grpc.client.maxBackoff": 0.2,
    "grpc.client.minResetInterval": 50,
    "grpc.client.maxMaxAttempts": 300,
    "grpc.client.keepAliveTimeout": 2000,
}
# A new leader gives each session its whole time again, and there is one every 20 s. In between, the session of a data
# node that was killed must end.
SHORT_SESSIONS = {"common.session.ttl": 15}

# Without them Milvus's own DataCoord builds one index a second, and compacts two segments in ten.
MANY_SEGMENTS = {"indexNode.scheduler.buildParallel": 32, "dataCoord.compaction.check.interval": 1}

# Only the test starts compactions, so it knows which segments exist.
MANUAL_COMPACTION = {"dataCoord.compaction.enableAutoCompaction": False}
KNOWN_SEGMENTS = {**MANY_SEGMENTS, **MANUAL_COMPACTION}
# Dropped segments are deleted within seconds.
QUICK_GC = {**MANUAL_COMPACTION, "dataCoord.gc.interval": 2, "dataCoord.gc.dropTolerance": 3}
# A growing segment gets its first binlogs after 3,000 rows.
SMALL_BUFFERS = {"dataNode.segment.insertBufSize": 128 * 1024}

STALLED = {
    f"stalled-{store.name}-{members}": Setup(
        f"Milvus on {members} × {store.name}", store, STANDALONE, False, SHORT_SESSIONS, members
    )
    for store in (Quorate, Etcd)
    for members in (1, 3)
}

MODEL = Setup(
    "Milvus with Quorate as its DataCoord",
    Quorate,
    STANDALONE,
    True,
    {**FOLLOW, **model_settings.MILVUS},
    replica_settings=model_settings.REPLICAS,
)
MODEL_CONTROL = Setup(
    "Milvus with its own DataCoord", Etcd, STANDALONE, False, {**model_settings.MILVUS, **model_settings.DATACOORD}, 1
)

SETUPS = {
    "model": MODEL,
    "model-cluster": MODEL._replace(roles=[*CLUSTER, "datanode"]),
    "model-control": MODEL_CONTROL,
    "model-cluster-control": MODEL_CONTROL._replace(roles=[*CLUSTER_AND_DATACOORD, "datanode"]),
    "model-collections": MODEL._replace(replica_settings=model_settings.PATIENT_REPLICAS),
    "model-slow-store": MODEL._replace(replica_settings=model_settings.PATIENT_REPLICAS),
    **STALLED,
    "store": Setup("Milvus on Quorate", Quorate, STANDALONE, False, {}),
    "standalone": Setup("Milvus with Quorate as its DataCoord", Quorate, STANDALONE, True, FOLLOW),
    "secured": Setup("Milvus with Quorate as its DataCoord, with TLS and roles", SecuredQuorate, STANDALONE, True, FOLLOW),
    "cluster": Setup(
        "a cluster of Milvus with Quorate as its DataCoord", Quorate, CLUSTER, True, {**FOLLOW, **SHORT_SESSIONS}
    ),
    "cluster-store": Setup("a cluster of Milvus on Quorate", Quorate, CLUSTER_AND_DATACOORD, False, SHORT_SESSIONS),
    "takeover": Setup(
        "a cluster of Milvus that moves to Quorate as its DataCoord and back",
        Quorate,
        CLUSTER_AND_DATACOORD,
        False,
        MANY_SEGMENTS,
    ),
    "takeover-standalone": Setup(
        "a Milvus that moves to Quorate as its DataCoord and back", Quorate, STANDALONE, False, MANY_SEGMENTS
    ),
    "backup": Setup("Milvus with Quorate as its DataCoord, who restores a backup", Quorate, STANDALONE, True, FOLLOW),
    "handoff": Setup("Milvus that deletes rows before a compaction", Quorate, STANDALONE, True, FOLLOW),
    "lost-disks": Setup(
        "Milvus with Quorate as its DataCoord, which loses every disk",
        Quorate,
        STANDALONE,
        True,
        {**FOLLOW, **SHORT_SESSIONS},
    ),
    "volumes": Setup("Milvus on restored and cloned volumes", Quorate, STANDALONE, True, {**FOLLOW, **SHORT_SESSIONS}),
    "lost-disks-store": Setup("Milvus on Quorate, which loses every disk", Quorate, STANDALONE, False, SHORT_SESSIONS),
    "doctor": Setup("Milvus on Quorate, with the doctor", Quorate, STANDALONE, False, {**MANY_SEGMENTS, **QUICK_GC}),
    "doctor-etcd": Setup("Milvus on etcd, with the doctor", Etcd, STANDALONE, False, {**MANY_SEGMENTS, **QUICK_GC}),
    "doctor-datacoord": Setup(
        "Milvus with Quorate as its DataCoord, with the doctor",
        Quorate,
        STANDALONE,
        True,
        FOLLOW,
        replica_settings={**QUICK_GC, "quorate.gc.condemnGrace": 1},
    ),
    "doctor-restarts": Setup("Milvus on etcd, restarted after damage", Etcd, STANDALONE, False, KNOWN_SEGMENTS, 1),
    "doctor-fixture": Setup(
        "Milvus on etcd, recorded", Etcd, STANDALONE, False, {**KNOWN_SEGMENTS, **SMALL_BUFFERS}, 1
    ),
    "etcd": Setup("Milvus on etcd", Etcd, STANDALONE, False, {}),
    "datacoords": Setup(
        "a cluster of Milvus with its own two DataCoords",
        Etcd,
        CLUSTER_AND_DATACOORDS,
        False,
        {**FOLLOW, **SHORT_SESSIONS},
    ),
}
# A name with this suffix has its files in a bucket.
S3 = "-s3"


def run(name, options, folder, use, proxy=Sidecar, bucket=Bucket):
    """Runs a new Milvus on a new store, and returns what `use` makes of both."""
    setup = SETUPS[name.removesuffix(S3)]
    place = tempfile.mkdtemp(prefix=f"{name}-", dir=folder)
    store = setup.store(getattr(options, setup.store.name), place, own_hosts(setup.members))
    settings = {**setup.settings, **(store.milvus_settings() if store.certificates else {})}
    if proxy and isinstance(store, Quorate):
        store.sidecar = proxy(store)
    with ExitStack() as running:
        if setup.roles != STANDALONE:
            settings = {**settings, **running.enter_context(Kafka(place)).settings()}
        objects = running.enter_context(bucket(place, options.minio) if name.endswith(S3) else Directory(place))
        home = os.path.join(place, "milvus")
        milvus = Milvus(options.programs, home, (store.sidecar or store).endpoints, objects, setup.roles, settings)
        if setup.is_datacoord:
            address = store.sidecar.replica_settings() if store.sidecar else {}
            store.coordinate({**objects.replica_settings(), **address, **setup.replica_settings})
        running.enter_context(store)
        if store.sidecar:
            running.enter_context(store.sidecar)
        running.enter_context(milvus)
        return use(store, milvus)
