"""Milvus's recorded etcd requests get the recorded responses and events."""
from pathlib import Path

from .replay import replay


def test_replay(cluster, options):
    result = replay(options.descriptors, Path(__file__).with_name("calls.jsonl.gz"), cluster().endpoints)
    print(f"{result.passed} responses and watches are equal, and {result.failed} are different")
    assert result.passed and not result.failed
