"""A foreign web page tries to use the cluster on its visitor's machine. The same requests by curl must succeed."""
import functools
import queue
import subprocess
import threading
from collections import Counter
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl

import pytest

from ..stores.stores import CLIENT
from .chrome import WITHIN, Browser
from .cluster import MANUAL, Cluster

pytestmark = pytest.mark.usefixtures("clean_environment")


class Site(SimpleHTTPRequestHandler):
    """Serves page.html, and receives what came of its attempts."""

    def do_GET(self):
        if self.path.startswith("/done?"):
            self.server.results.put(Counter(parse_qsl(self.path.removeprefix("/done?"))))
        super().do_GET()

    def log_message(self, *_):
        pass


@pytest.fixture
def site():
    with ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(Site, directory=Path(__file__).parent)) as server:
        server.results = queue.Queue()
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def store(cluster):
    """It has a segment with deletes, which are applied only on request."""
    store = cluster(Cluster, MANUAL)
    store.start_data_node(1)
    store.run("ingest", "tests/data/sample.parquet", "--collection=docs", "--create", "--channels=1", "--delete-fraction=0.5")
    store.run("flush", "--collection=docs", "--wait")
    return store


def state(store):
    return [store.run("compactions", "list", "--all"), store.run("collections", "list"), store.run("segments", "list")]


def curl(*arguments, body=b""):
    return subprocess.run(["curl", "-sSf", *arguments], input=body, stdout=subprocess.PIPE, check=True, timeout=WITHIN).stdout


def test_foreign_page(store, site, directory):
    before = state(store)
    with Browser(directory) as browser:
        browser.open(f"http://127.0.0.1:{site.server_port}/page.html?collection=docs&replicas={store.client_endpoints()}")
        results = site.results.get(timeout=2 * WITHIN)
    # Simple requests reach the replicas, which reject them. Before other ones, the browser asks for permission.
    for kind in ("text", "form", "drop-as-text", "drop-untyped"):
        assert results[kind, "answered"] == 3, f"the page's requests did not reach the replicas: {results}"
    assert state(store) == before, "a web page has changed the cluster"

    curl("-L", "-X", "POST", f"{store.url}api/v1/compaction", "-d", '{"collection_name": "docs"}')
    assert state(store) != before, "the same request by curl changes nothing, so this test sees no change"
    grpc = ["--http2-prior-knowledge", "-H", "content-type: application/grpc", "-H", "te: trailers", "--data-binary", "@-"]
    before = store.run("collections", "list")
    curl(*grpc, f"{store.url}quorate.collection.v1.Collections/DropCollection", body=b"\0\0\0\0\6\n\4docs")
    assert store.run("collections", "list") != before, "the same request by curl drops nothing, so this test sees no drop"


def test_foreign_name(store, directory):
    """A page whose host name resolves to this machine could read what Chromium shows."""
    name, host = "elsewhere.example", store.hosts[0]
    listing = f"http://{name}:{CLIENT}/api/v1/collections"
    with Browser(directory, f"--host-resolver-rules=MAP {name} {host}") as browser:
        browser.open(listing).until_text("quorate.access.hosts")
    assert b'"docs"' in curl("--resolve", f"{name}:{CLIENT}:{host}", listing)
