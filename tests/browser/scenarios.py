"""What the console shows in unusual states of a cluster. The scenarios run in order on one cluster."""

import json
import pathlib
import signal
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from .chrome import WITHIN, Page
from .cluster import REPLICAS, Cluster, expect_absent, expect_single_lines, until_pages, until_tile, until_verdict
from .console import do, expect, leader_of
from .doctor import doctor_findings, doctor_frozen, doctor_without_responses, no_backup, unchecked_files
from .keys import hostile_keys, key_activity, key_browser, value_on_request, value_types
from .milvus import milvus_nodes
from .proxy import Proxy

COLLECTIONS = 1000
# The verdict must expire this soon after the last response.
UNKNOWN_WITHIN_MS = 10_000
PAGE_HEIGHT_MAX = 2500

# Records the age of the last `replicas` response at the moment when the verdict becomes unknown.
MEASURE_EXPIRY = """
    performance.setResourceTimingBufferSize(10000);
    new MutationObserver(() => {
        if (!document.querySelector('.verdict h2')?.textContent.startsWith('Unknown')) return;
        const last = performance.getEntriesByType('resource')
            .findLast(entry => entry.name.includes('/replicas') && entry.responseStatus === 200);
        window.expiredAfter ??= performance.now() - last.responseEnd;
    }).observe(document.querySelector('main'), { subtree: true, childList: true, characterData: true });
"""


def expect_unknown(page: Page) -> None:
    until_verdict(page, "Unknown since")
    cells = page.evaluate("[...document.querySelectorAll('[data-head=\"safe to stop\"]')].map(cell => cell.innerText)")
    expect(cells == ["unknown"] * len(REPLICAS), f"safe to stop: {cells}")
    expect_absent(page, "Healthy", "Degraded", "yes:", "can tolerate", "3 of 3")
    expect_single_lines(page)


def keys_only(page: Page, cluster: Cluster) -> None:
    """a cluster with only keys shows their totals, and nothing about collections or data nodes"""
    until_verdict(page, "Healthy")
    page.go(f"{cluster.url}#/keys")
    page.until_text("Not in use")
    until_pages(page, "Health", "Doctor", "Events")
    page.click("Health", "nav")
    for number in range(10):
        cluster.put(f"app/{number}".encode())
    until_tile(page, "Keys", "10")
    until_tile(page, "Size of keys", "60 B")
    page.until("the charts are drawn", "document.querySelector('.grid figure') !== null")
    until_pages(page, "Health", "Keys", "Doctor", "Events")
    expect_absent(page, "ollection", "Data nodes", "Rows")
    for place in ("data", "work"):
        page.go(f"{cluster.url}#/{place}")
        page.until("the page is unused", f"document.querySelector('h1').textContent.toLowerCase() === '{place}'"
                                         " && document.body.innerText.includes('Not in use')")
        expect_absent(page, "No collections", "0 B", "quorate datanode")


def reverse_proxy(page: Page, cluster: Cluster) -> None:
    """actions work behind a reverse proxy, and its error page is not shown"""
    with Proxy(cluster.address(1)) as proxy:
        page.go(proxy.url)
        page.until("the proxy serves the page", f"location.href === {json.dumps(proxy.url)}")
        until_verdict(page, "Healthy")
        proxy.forwards_host = False
        do(page, "Make leader …", "Transfer", within="main tr:has(.menu)")
        page.until_text("proxy_set_header Host $http_host;")
        page.click("Close", "dialog")
        proxy.forwards_host = True
        do(page, "Make leader …", "Transfer", within="main tr:has(.menu)")
        page.until_text("is now the leader")
        # Nothing listens on this port.
        proxy.upstream = cluster.address(1, 200)
        expect_unknown(page)
        page.until_text("HTTP 502")
        expect_absent(page, "<html", "<h1>")
        proxy.upstream = cluster.address(1)
        until_verdict(page, "Healthy")
        proxy.shutdown()
    # The replicas rightly reject the page's attempts to fail over from the proxy's origin.
    page.errors[:] = [error for error in page.errors if "CORS policy" not in error]


def dead_data_node(page: Page, cluster: Cluster) -> None:
    """a dead data node degrades the verdict and stays listed until it is replaced or drained"""
    for node in (1, 2):
        cluster.start_data_node(node)
    until_tile(page, "Data nodes", "2 of 2")
    cluster.kill("node-2")
    page.until_text(f"at {cluster.address(1, 101)} was lost")
    until_verdict(page, "Degraded")
    until_tile(page, "Data nodes", "1 of 2")
    cluster.start_data_node(2)
    until_tile(page, "Data nodes", "2 of 2")
    until_verdict(page, "Healthy")
    page.click("Work", "nav")
    cluster.kill("node-1", "node-2")
    for lost in (2, 1):
        page.until(f"{lost} lost data nodes are listed",
                   f"document.body.innerText.split('Its lease expired').length === {lost + 1}")
        do(page, "Drain …", "Drain")
    page.until_text("No data nodes.")


def field(number: int, content: bytes) -> bytes:
    """A length-delimited protobuf field of less than 128 bytes."""
    return bytes([number << 3 | 2, len(content)]) + content


def create_collection(cluster: Cluster, number: int) -> None:
    """Calls gRPC with curl, which starts much faster than the command line of a debug build."""
    name = f"c{number:04}".encode()
    primary_int64, float_vector = b"\x18\x01\x28\x05", b"\x28\x65"
    vector = field(2, b"v") + float_vector + field(6, field(1, b"dim") + field(2, b"4"))
    request = field(1, name) + field(2, field(1, name) + field(4, field(2, b"id") + primary_int64) + field(4, vector))
    command = ["curl", "-sSfi", "--http2-prior-knowledge", "-H", "content-type: application/grpc", "-H", "te: trailers",
               "--data-binary", "@-", f"{cluster.url}quorate.collection.v1.Collections/CreateCollection"]
    frame = len(request).to_bytes(5, "big") + request
    deadline = time.monotonic() + WITHIN
    # The request is idempotent, and fails during an election.
    while True:
        result = subprocess.run(command, input=frame, capture_output=True, timeout=WITHIN, check=False)
        if name in result.stdout.partition(b"\r\n\r\n")[2]:
            return
        expect(time.monotonic() < deadline, f"CreateCollection fails: {result.stdout + result.stderr!r}")
        time.sleep(0.1)


def many_collections(page: Page, cluster: Cluster) -> None:
    """1,000 collections have totals and pages, and their actions are in menus"""
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda number: create_collection(cluster, number), range(COLLECTIONS)))
    page.until_text("No data node is running")
    page.click("Data", "nav")
    page.until_text("1 to 25 of 1,000")
    until_tile(page, "Collections", "1,000")
    expect_absent(page, "Drop …", "c0025")
    height = page.evaluate("document.documentElement.scrollHeight")
    expect(height < PAGE_HEIGHT_MAX, f"the page is {height} pixels high")
    page.click("Next")
    page.until_text("c0025")
    page.click("Last")
    page.until_text("976 to 1,000 of 1,000")
    page.evaluate("document.querySelector('input[type=search]').focus()")
    page.type("c0500")
    page.until("one collection matches", "document.querySelectorAll('[aria-label=Collections] tbody tr').length === 1")
    page.go(f"{cluster.url}#/data?from=99999")
    page.until_text("976 to 1,000 of 1,000")
    page.go(f"{cluster.url}#/data/missing")
    page.until_text("Collection not found.")


def frozen_replicas(page: Page, cluster: Cluster) -> None:
    """the verdict expires within 10 s while requests hang"""
    until_tile(page, "Replicas", "3 of 3")
    page.evaluate(MEASURE_EXPIRY)
    cluster.signal_all(signal.SIGSTOP)
    expect_unknown(page)
    elapsed = page.evaluate("window.expiredAfter")
    expect(elapsed <= UNKNOWN_WITHIN_MS, f"the verdict expired {elapsed} ms after the last response")
    cluster.signal_all(signal.SIGCONT)
    until_tile(page, "Replicas", "3 of 3")


def partition(page: Page, cluster: Cluster) -> None:
    """a replica that its peers cannot reach is no outage, and the broken links are shown"""
    until_tile(page, "Replicas", "3 of 3")
    unreachable = (f"--set=quorate.listen.peer={cluster.address(1, 7)}",
                   f"--set=quorate.advertise.peer={cluster.address(1, 1)}")
    # With TLS on its peer port alone, it cannot connect to the others either.
    isolated = ("--set=quorate.peer.insecure=false", "--set=quorate.peer.tls.selfSigned=true",
                f"--set=quorate.peer.tls.cert={cluster.directory}/peer.pem",
                f"--set=quorate.peer.tls.key={cluster.directory}/peer.key")
    for options in (unreachable, isolated):
        cluster.kill("replica-1")
        cluster.until_serving((2, 3))
        cluster.run("meta", "put", "partition", "begins")
        cluster.start_replica(1, *options)
        page.until("replica 1 serves the page", "fetch('.').then(() => true, () => false)")
        page.evaluate("window.isOld = true; location.reload()")
        page.until("two links are broken",
                   "!window.isOld && document.querySelectorAll('[aria-label=Links] td:nth-child(2) .bad').length === 2")
        until_verdict(page, "Degraded")
        until_tile(page, "Replicas", "2 of 3")
        expect_absent(page, "recover", "Not serving")
        # Earlier scenarios leave lost data nodes behind, which do need a restart.
        advice = [line for line in page.text().splitlines() if "Restart" in line and not line.startswith("data node")]
        expect(not advice, f"the page advises restarting a replica: {advice}")
    cluster.kill("replica-1")
    cluster.start_replica(1)
    until_tile(page, "Replicas", "3 of 3")


def no_quorum(page: Page, cluster: Cluster) -> None:
    """a lost quorum is in the verdict and in the timeline, and the outage is reported afterwards"""
    until_tile(page, "Replicas", "3 of 3")
    cluster.kill("replica-2", "replica-3")
    until_verdict(page, "Cut off")
    page.until("both replicas are unreachable", "document.querySelectorAll('td .badge.bad').length === 2")
    expect_absent(page, "Healthy", "can tolerate")
    page.until("the timeline shows the gap", "document.querySelector('.lanes .unknown') !== null")
    expect_single_lines(page)
    for replica in (2, 3):
        cluster.start_replica(replica)
    until_tile(page, "Replicas", "3 of 3")
    page.until_text("ended in the last hour; likely cause")
    page.until("the timeline shows the outage", "document.querySelector('.lanes .outage') !== null")
    expect_absent(page, "Healthy")
    page.click("Doctor", "nav")
    page.until_text("was down, and started again")


def failing_backup(page: Page, cluster: Cluster) -> None:
    """a backup that fails is in every replica's verdict and on the Doctor page"""
    until_tile(page, "Replicas", "3 of 3")
    expect_absent(page, "Backup lag", "Backup verified", "Backup:")
    target = pathlib.Path(cluster.directory, "scenario-backup")
    target.touch()
    for replica in REPLICAS:
        cluster.kill(f"replica-{replica}")
        cluster.start_replica(replica, f"--set=quorate.snapshot.target={target}/below-a-file")
    cluster.until_serving()
    leader = leader_of([cluster.address(replica) for replica in REPLICAS], None)
    for address in sorted(map(cluster.address, REPLICAS), key=lambda it: it == leader):
        page.go(f"http://{address}/")
        page.until("the verdict names the backup", f"location.host === '{address}'"
                   " && /backup.*below-a-file/i.test(document.querySelector('.verdict.warn')?.innerText)")
        page.until_text("Backup lag")
    page.click("Doctor", "nav")
    page.until_text("alarm-backup-behind")


def all_replicas_down(page: Page, cluster: Cluster) -> None:
    """without any replica, every page says that the state is unknown"""
    until_tile(page, "Replicas", "3 of 3")
    page.until("the timeline is drawn", "document.querySelector('.lanes') !== null")
    cluster.kill(*cluster.processes)
    expect_unknown(page)
    page.until("the timeline ends in an unknown period", "document.querySelector('.lanes .unknown') !== null")
    page.click("Events", "nav")
    page.until_text("Kinds")
    until_verdict(page, "Unknown since")


SCENARIOS: list[Callable[[Page, Cluster], None]] = [
    keys_only, no_backup, key_browser, hostile_keys, value_on_request, value_types, key_activity,
    doctor_without_responses,
    doctor_findings, reverse_proxy, dead_data_node, milvus_nodes, unchecked_files, many_collections, doctor_frozen,
    frozen_replicas, no_quorum, partition, failing_backup, all_replicas_down,
]
