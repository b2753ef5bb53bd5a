"""Uses the console in a real browser."""
import re
import secrets
from argparse import Namespace
from pathlib import Path

import pytest

from ..stores.polling import until
from .chrome import Browser
from .cluster import MANUAL, Cluster, WithRoles, encoded
from .console import follow_link, has_no_errors, sign_in, use_roles, use_without_leader, walk
from .scenarios import SCENARIOS

pytestmark = pytest.mark.usefixtures("clean_environment")


@pytest.fixture
def browser(directory):
    with Browser(directory) as browser:
        yield browser


def fill(store):
    store.start_data_node(1)
    for collection in ("docs", "films"):
        store.run("ingest", "tests/data/sample.parquet", f"--collection={collection}", "--create")
        store.run("flush", f"--collection={collection}", "--wait")
    store.run("index", "create", "--collection=docs", "--field=embedding", "--name=by_vector", "--type=HNSW", "--wait")


def test_open(cluster, browser, options):
    """Every page and action works without roles, also while the leader is dead."""
    store = cluster(Cluster, MANUAL)
    fill(store)
    if options.pictures:
        Path(options.pictures).mkdir(exist_ok=True)
    args = Namespace(axe=options.axe, pictures=options.pictures, operator=None)
    walk(browser, store.url, args, args.pictures)
    use_without_leader(browser, store.pids(), args)


def test_roles(cluster, browser, options, directory):
    """The same with roles, and then through `quorate console`."""
    operator = secrets.token_hex(32)
    Path(directory, "operator.token").touch(0o600)
    Path(directory, "operator.token").write_text(operator)
    store = cluster(WithRoles)
    store.token("operator", "<img src=x onerror=alert(1)>")
    fill(store)
    for key in (b"app/own", b"foreign/key"):
        store.etcd("kv/put", key=encoded(key), value=encoded(b"value of " + key))
    tokens = {"reader": store.token("reader", "reader"), "prefixed": store.token("writer", "writer", "--prefix=app/")}
    args = Namespace(axe=options.axe, pictures=None, operator=operator, **tokens)
    replicas = store.pids()
    use_roles(browser, store.url, args)
    for address in replicas:
        sign_in(browser, f"http://{address}/", operator)
    use_without_leader(browser, replicas, args)

    store.token("reader", "expiring", "--expires=54m")
    console = store.start("console", "console", "--no-browser", "-o=json", *store.client_options())
    link = until(lambda: re.search(r'"link": *"([^"]+)"', Path(console.log).read_text()), "the link")[1]
    with Browser(directory) as fresh:
        follow_link(fresh, link)


def test_scenarios(cluster, browser, options):
    """The console shows unusual states of a cluster. Each scenario builds on the earlier ones."""
    store = cluster(Cluster)
    store.axe = Path(options.axe).read_text(encoding="utf-8")
    for scenario in SCENARIOS:
        page = browser.open(store.url)
        scenario(page, store)
        has_no_errors(page)
        page.close()
        print(scenario.__doc__, flush=True)
