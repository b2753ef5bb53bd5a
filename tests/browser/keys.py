"""Scenarios for the Keys page and the page of a key."""

from .chrome import Page
from .cluster import Cluster, check_looks, encoded, expect_absent, requests_for, until_polled, until_row, until_tile
from .console import expect

HTML = "<img src=x onerror=alert(1)>"
# Names of keys, and how the console shows them.
HOSTILE = {
    HTML.encode(): HTML,
    b"\x00\xff\xfe": r"\x00\xff\xfe",
    b"\x1b[31mred\n": r"\x1b[31mred\x0a",
    "\u202etxt.exe".encode(): r"\xe2\x80\xaetxt.exe",
    rb"back\x41slash": r"back\\x41slash",
    b"a+b c&key=%41#?": "a+b c&key=%41#?",
    b"..": "..",
}
VALUE_REQUEST = "value=true"
# A store that is too large to count would take minutes to fill, so the responses are changed instead.
MARK_PARTIAL = """
    const realFetch = fetch;
    window.fetch = async (...request) => {
        const response = await realFetch(...request);
        return new Response((await response.text()).replace('"is_partial":false', '"is_partial":true'), response);
    };
"""


def key_browser(page: Page, cluster: Cluster) -> None:
    """the largest prefix leads to its keys, page by page, and partial counts are marked"""
    for number in range(30):
        cluster.put(f"shop/orders/{number:02}".encode(), b"x" * 1000)
    cluster.put(b"shop/users/ada")
    page.click("Keys", "nav")
    first = "document.querySelector('[aria-label=\"Largest prefixes\"] td')?.textContent"
    page.until("the largest prefix is first", f"{first} === 'shop/orders/'")
    page.click("shop/orders/", "[aria-label='Largest prefixes']")
    until_tile(page, "Keys", "30")
    until_row(page, "Largest prefixes", "keys directly below", "100 %")
    until_row(page, "Largest keys", "shop/orders/00", "3 %")
    expect("prefix=shop%2Forders%2F" in page.evaluate("location.hash"), "the prefix is not in the URL")
    page.click("Next 25")
    until_row(page, "Keys", "29", "1000 B")
    page.evaluate(MARK_PARTIAL)
    page.click("shop/", ".crumbs")
    until_tile(page, "Keys", "≥ 31")
    page.until_text("Counting ran out of time")
    page.until_text("too many leases to read them all")
    until_row(page, "Keys", "users/", "prefix")
    page.evaluate("document.querySelector('.jump input').select(); document.querySelector('.jump input').focus()")
    page.type("\\q")
    page.press("Enter", 13, "\r")
    page.until_text("invalid escape")


def hostile_keys(page: Page, cluster: Cluster) -> None:
    """binary, huge, HTML and terminal-escape keys and values stay text"""
    for name in HOSTILE:
        cluster.put(b"odd/" + name, b"<script>alert(1)</script>\n" + name)
    cluster.put(b"odd/" + b"long" * 25_000)
    cluster.put(b"odd/huge", b"\xff" * 1_000_000)
    for shown in HOSTILE.values():
        page.go(f"{cluster.url}#/keys?prefix=odd/")
        page.click(shown, "[aria-label=Keys]")
        page.click("Show value")
        value = page.until("the value is shown", "document.querySelector('.value')?.textContent")
        expected = "<script>alert(1)</script>\n" + shown.replace(r"\x0a", "\n")
        expect(value == expected, f"the value is {value!r}, not {expected!r}")
        expect(not page.evaluate("document.querySelector('main img, main script')"), "text became an element")
    page.click("odd/", ".crumbs")
    until_row(page, "Keys", "longlong", "…")
    expect(not page.evaluate("document.querySelector('main img')"), "a key became an element")
    check_looks(page, cluster)
    page.click("huge", "[aria-label=Keys]")
    page.click("Show value")
    page.until_text("Showing the first 64 KiB")
    expect(page.evaluate("document.documentElement.scrollHeight < 2 * innerHeight"), "the value stretches the page")


def value_on_request(page: Page, cluster: Cluster) -> None:
    """a value is read once, and only after a click"""
    cluster.put(b"vault/key", b"first-password")
    # The first value outlives the revision at which it was written.
    cluster.etcd("kv/compaction", revision=cluster.etcd("kv/put", key=encoded(b"unrelated"))["header"]["revision"])
    cluster.put(b"vault/key", b"second-password")
    page.go(f"{cluster.url}#/keys?prefix=vault/")
    page.click("key", "[aria-label=Keys]")
    until_tile(page, "Version", "2")
    expect(requests_for(page, VALUE_REQUEST) == 0, "a value was read without a click")
    expect_absent(page, "-password")
    page.click("Show value")
    page.until_text("second-password")
    check_looks(page, cluster)
    page.click("Show", "[aria-label=Revisions] tbody tr:last-child")
    page.until_text("first-password")
    cluster.etcd("kv/deleterange", key=encoded(b"vault/key"))
    until_row(page, "Revisions", "deleted")
    page.click("vault/", ".crumbs")
    page.until_text("No keys with this prefix.")
    page.evaluate("history.back()")
    until_row(page, "Revisions", "deleted")
    expect_absent(page, "-password")
    expect(requests_for(page, VALUE_REQUEST) == 2, "a value was read again without a click")


def value_types(page: Page, cluster: Cluster) -> None:
    """a value of Milvus is shown as fields, and a Kubernetes object is named"""
    segment = b"typed/meta/datacoord-meta/s/1/2/7"
    cluster.put(segment, b"\x08\x07\x10\x01\x18\x02\x28\x2a")
    cluster.put(b"typed/pod", b"k8s\x00\x0a\x09\x0a\x02v1\x12\x03Pod")
    page.go(f"{cluster.url}#/key?key=typed/pod")
    page.until_text("Kubernetes v1 Pod")
    page.go(f"{cluster.url}#/key?key={segment.decode()}")
    page.until_text("Milvus segment")
    expect_absent(page, "num_of_rows")
    page.click("Show value")
    page.until_text("num_of_rows")
    check_looks(page, cluster)
    page.click("Show raw value")
    page.until_text(r"\x08\x07")
    cluster.etcd("kv/deleterange", key=encoded(b"typed/"), range_end=encoded(b"typed0"))


def key_activity(page: Page, cluster: Cluster) -> None:
    """writers, watchers, locks and leases are listed, and a missing replica is named"""
    for lease in (0xA1, 0xB2):
        cluster.etcd("lease/grant", ID=lease, TTL=3600)
        cluster.put(f"jobs/lock/{lease:x}".encode(), b"", lease)
    with cluster.request("watch", create_request={"key": encoded(b"jobs/"), "range_end": encoded(b"jobs0")}) as watch:
        watch.readline()
        page.go(f"{cluster.url}#/keys?prefix=jobs/")
        until_row(page, "Writers by client", "127.0.0.1", "100 %")
        until_row(page, "Writers by prefix", "jobs/lock/")
        until_row(page, "Watchers", "jobs/", "0 revisions")
        until_row(page, "Leases", "b2", "1 h", "jobs/lock/b2")
        until_row(page, "Locks", "jobs/lock")
        holder, waiter = (page.evaluate(f"document.querySelector('[data-head={head}] code').textContent")
                          for head in ("holder", "waiters"))
        expect((holder, waiter) == ("a1", "b2"), f"{holder} holds the lock, and {waiter} waits")
        check_looks(page, cluster)
    until_polled(page, "keys/activity")
    expect(requests_for(page, "doctor") == 0, "a page other than Doctor starts its checks")
    cluster.kill("replica-3")
    page.until_text("Incomplete: no response from replica")
    cluster.start_replica(3)
    page.click("Health", "nav")
    until_tile(page, "Replicas", "3 of 3")
