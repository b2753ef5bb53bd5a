"""Scenarios for the Doctor page."""

import signal

from .chrome import Page
from .cluster import (
    Cluster,
    check_looks,
    encoded,
    expect_absent,
    requests_for,
    until_polled,
    until_row,
    until_tile,
    until_verdict,
)
from .console import expect

CHECKPOINTS = b"by-dev/meta/datacoord-meta/channel-cp/"


def expect_not_green(page: Page) -> None:
    expect_absent(page, "No problems found")
    expect(not page.evaluate("document.querySelector('.verdict.ok')"), "the summary is green")


def doctor_without_responses(page: Page, cluster: Cluster) -> None:
    """the Doctor page is green only while all its responses are current"""
    page.click("Doctor", "nav")
    until_verdict(page, "No problems found")
    page.until_text("but no Milvus")
    page.command("Network.enable")
    for route in ("doctor", "doctor/milvus"):
        page.command("Network.setBlockedURLs", urls=[f"*/api/v1/{route}*"])
        page.click("Check again")
        until_verdict(page, "Unknown")
        expect_not_green(page)
        page.command("Network.setBlockedURLs", urls=[])
        page.click("Check again")
        until_verdict(page, "No problems found")
    page.evaluate("window.realNow = Date.now; Date.now = () => realNow() + 11 * 60_000")
    page.until_text("The result is 11 min old")
    expect_not_green(page)
    page.evaluate("Date.now = realNow")
    page.command("Page.reload")
    until_verdict(page, "No problems found")


def doctor_frozen(page: Page, cluster: Cluster) -> None:
    """the Doctor page has no verdict while the replicas hang"""
    page.click("Doctor", "nav")
    page.until_text("Milvus checked at")
    cluster.signal_all(signal.SIGSTOP)
    until_verdict(page, "Unknown")
    expect_not_green(page)
    expect_absent(page, "No findings")
    cluster.signal_all(signal.SIGCONT)
    page.until("the cluster has recovered", "document.querySelector('.verdict.warn') !== null")
    page.click("Health", "nav")
    until_tile(page, "Replicas", "3 of 3")


def no_backup(page: Page, cluster: Cluster) -> None:
    """both pages report a missing backup until a snapshot is saved, and list what they did not check"""
    until_tile(page, "Backup", "none")
    for text in ("The cluster has no backup", "no backup is scheduled", "a forecast needs an hour"):
        page.until_text(text)
    page.click("Doctor", "nav")
    until_verdict(page, "1 warning")
    page.until_text("no-backup")
    cluster.run("snapshot", "save", f"{cluster.directory}/scenario.snapshot")
    page.click("Check again")
    until_verdict(page, "No problems found")
    page.until_text("check the snapshot of")


def unchecked_files(page: Page, cluster: Cluster) -> None:
    """the Doctor page lists the files as not checked, with the last check; a pending step links to its rule"""
    cluster.start_data_node(1)
    cluster.run("ingest", "tests/data/sample.parquet", "--collection=docs", "--create", "--channels=1")
    cluster.run("flush", "--collection=docs", "--wait")
    page.click("Doctor", "nav")
    page.until_text("files in the object store: this leader has not completed a check yet")
    cluster.run("check", "--objects")
    page.click("Check again")
    page.until_text("found none missing or truncated")
    page.go(f"{cluster.url}#/data/docs")
    page.until("a segment is listed", "document.querySelector('[aria-label=Segments] td a')?.click() ?? "
                                      "location.hash.startsWith('#/segment')")
    page.until("a rule is linked", "document.querySelector('[data-head=rule] a')?.click() ?? "
                                   "document.querySelector('.manual :target') !== null")
    check_looks(page, cluster)
    cluster.run("collections", "drop", "docs")
    cluster.kill("node-1")


def doctor_findings(page: Page, cluster: Cluster) -> None:
    """the Doctor page shows corruption that was planted in Milvus's metadata, after Check again"""
    page.click("Doctor", "nav")
    page.until_text("Milvus checked at")
    cluster.put(CHECKPOINTS + b"<img src=x>", b"\xff\xff")
    for shard in range(5):
        cluster.put(CHECKPOINTS + f"dml_0_77v{shard}".encode(), b"\x20\x01")  # Only a timestamp.
    until_polled(page, "v1/replicas")
    expect(requests_for(page, "refresh") == 0, "the check was repeated without a click")
    page.click("Check again")
    until_verdict(page, "1 critical problem, 1 warning")
    for text in ("Milvus at by-dev", "unreadable-key", "<img src=x>", "What to do: Restore these keys", "--object-store"):
        page.until_text(text)
    expect(not page.evaluate("document.querySelector('main img')"), "a key became an element")
    until_row(page, "Tables of by-dev", "channel-cp", "6")
    page.evaluate("document.querySelector('summary').click()")
    until_polled(page, "v1/replicas")
    check_looks(page, cluster)
    expect("dml_0_77v4" in page.text(), "the examples closed when the page was updated")
    cluster.etcd("kv/deleterange", key=encoded(b"by-dev/"), range_end=encoded(b"by-dev0"))
    page.click("Check again")
    until_verdict(page, "No problems found")
