"""Scenarios for a cluster that is Milvus's DataCoord."""

import json
import urllib.request

from .chrome import WITHIN, Page
from .cluster import Cluster, encoded, expect_absent, expect_single_lines, until_row, until_tile

# The scenario runs a single replica of its own, beside the shared cluster.
REPLICA = 4


def add_session(cluster: Cluster, role: str, server_id: int) -> None:
    """Registers a node of Milvus. Nothing listens at its address."""
    session = json.dumps({"ServerID": server_id, "Address": cluster.address(1, 200 + server_id), "Version": "2.3.5"})
    put = {"key": encoded(f"by-dev/meta/session/{role}-{server_id}".encode()), "value": encoded(session.encode())}
    urllib.request.urlopen(f"http://{cluster.address(REPLICA, 3)}/v3/kv/put", json.dumps(put).encode(), WITHIN).close()


def milvus_nodes(page: Page, cluster: Cluster) -> None:
    """an index node is not counted or named as a data node, and the advice is to start Milvus's data node"""
    objects = f"--set=quorate.objectStore.url={cluster.directory}/scenario-milvus-objects"
    cluster.start_alone(REPLICA, "--set=quorate.milvus.rootPath=by-dev", objects)
    cluster.until_serving([REPLICA])
    add_session(cluster, "indexnode", 2)
    page.go(f"http://{cluster.address(REPLICA)}/")
    until_tile(page, "Data nodes", "0 of 0")
    page.click("Work", "nav")
    until_row(page, "Data nodes", "index node 2")
    page.until_text("Start Milvus's datanode role")
    add_session(cluster, "datanode", 1)
    until_row(page, "Data nodes", "data node 1")
    expect_absent(page, "1000002", "quorate datanode", "of 2")
    expect_single_lines(page)
    page.go("about:blank")
    cluster.kill(f"replica-{REPLICA}")
