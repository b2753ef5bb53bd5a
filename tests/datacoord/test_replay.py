"""Requests that were recorded at Milvus's DataCoord get the recorded responses, or differ for a reason in rules.py."""
import gzip
import json
import os
from pathlib import Path

import pytest

from .protocol import Protocol
from .replay import Replay

# The recorded DataCoord's segment size in MB, by recording.
SEGMENT_SIZES = {"basic": 512, "small-segments": 8, "errors": 64}
# The replicas seal and compact nothing by themselves.
SETTINGS = {
    "quorate.milvus.rootPath": "by-dev",
    "dataCoord.segment.maxRows": 100_000_000,
    "dataCoord.segment.sealProportion": 1,
    "dataCoord.segment.sealProportionJitter": 0,
    "dataCoord.compaction.enableAutoCompaction": False,
    "dataCoord.compaction.check.interval": "100ms",
}


@pytest.mark.parametrize("recording", SEGMENT_SIZES)
def test_replay(recording, cluster, options, directory):
    own = {"dataCoord.segment.maxSize": SEGMENT_SIZES[recording], "quorate.objectStore.url": os.path.join(directory, "objects")}
    store = cluster(settings={**SETTINGS, **own})
    with gzip.open(Path(__file__).with_name(f"{recording}.jsonl.gz"), "rt") as lines:
        recorded = [json.loads(line) for line in lines]
    replay = Replay(Protocol(options.descriptors), recorded, store.endpoints[0])
    replay.milvus.start()
    try:
        replay.find_cluster()
        replay.run()
    finally:
        replay.milvus.stop()
    for why, count in replay.reasons.most_common():
        print(f"{count:6}  {why}")
    print(f"{replay.equal} equal, {replay.excused} different for a reason, {replay.failed} different")
    assert replay.equal and not replay.failed
