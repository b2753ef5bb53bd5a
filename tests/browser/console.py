"""Uses the console as a person does, in a real browser: every page and every action, while the leader is killed."""

import json
import os
import signal
import urllib.request
from collections.abc import Iterable

from .chrome import Failed, Page

# Places of the console, the text by which each can be told, and its picture.
PLACES = {
    "#/": ("Replicas", "health"),
    "#/data": ("Recently dropped", "data"),
    "#/data/docs": ("dim=384", "collection"),
    "#/work": ("Data nodes", "work"),
    "#/doctor": ("Milvus checked at", None),
    "#/events": ("Description", "events"),
}
# Width, height, and whether it is dark.
LOOKS = {
    "light-wide": (1280, 1000, False),
    "dark-wide": (1280, 1000, True),
    "light-narrow": (390, 844, False),
    "dark-narrow": (390, 844, True),
}
# Violations that a check of accessibility must not find.
SERIOUS = ("serious", "critical")
# Times that a page is drawn to see whether it grows, and the nodes that may come and go.
DRAWS, NODES_MAX = 500, 200


def expect(holds: object, what: str) -> None:
    if not holds:
        raise Failed(what)


def has_no_errors(page: Page) -> None:
    expect(not page.errors, f"the page has errors: {page.errors}")


def leader_of(replicas: Iterable[str], token: str | None) -> str:
    headers = {"authorization": f"Bearer {token}"} if token else {}
    for address in replicas:
        request = urllib.request.Request(f"http://{address}/api/v1/status", headers=headers)
        with urllib.request.urlopen(request, timeout=10) as answer:
            if json.load(answer)["leading"]:
                return address
    raise Failed("no replica leads")


def check_access(page: Page, axe: str, where: str) -> None:
    """Fails on what keeps people out who use a keyboard, a screen reader or high contrast."""
    page.evaluate(axe)
    found = page.evaluate("axe.run().then(({ violations }) => violations.map(({ id, impact, nodes }) => "
                          "({ id, impact, where: nodes.map(node => node.html).slice(0, 3) })))")
    serious = [one for one in found if one["impact"] in SERIOUS]
    expect(not serious, f"{where}: {json.dumps(serious, indent=2)}")


def check_growth(page):
    """Draws a page again and again, as one that is left open does."""
    def nodes():
        page.command("HeapProfiler.collectGarbage")
        metrics = page.command("Performance.getMetrics")["metrics"]
        return next(metric["value"] for metric in metrics if metric["name"] == "Nodes")

    page.command("Performance.enable")
    draw = f"for (let i = 0; i < {DRAWS}; i++) dispatchEvent(new HashChangeEvent('hashchange'))"
    page.evaluate(draw)
    # A refresh between the garbage collection and the count adds nodes that the page does not keep.
    before = min(nodes() for _ in range(3))
    page.evaluate(draw)
    after = min(nodes() for _ in range(3))
    expect(after < before + NODES_MAX, f"the page grows: {before} nodes, then {after}")


def do(page: Page, button: str, verb: str, typed: str | None = None, within: str = "main", menu: bool = True) -> None:
    """Presses a button, by default in the first menu of actions, and confirms the dialog."""
    if menu:
        page.until(f"a menu has {button}", f"document.querySelector({json.dumps(within + ' .menu')})"
                                           f"?.textContent.includes({json.dumps(button)})")
        page.click("Actions", within)
    page.click(button, within)
    page.until(f"{button} asks", "document.getElementById('dialog').open")
    if typed is not None:
        expect(page.evaluate("document.querySelector('dialog menu button').disabled"), f"{verb} needs no typing")
        page.type(typed)
    page.click(verb, "dialog")


def walk(browser, base, args, pictures=None):
    """Looks at every place, in light and dark, wide and narrow."""
    axe = open(args.axe, encoding="utf-8").read()
    for place, (text, name) in PLACES.items():
        for look, (width, height, dark) in LOOKS.items():
            page = browser.open(base + place, width, height, dark)
            page.until_text(text)
            page.until("everything is there", "!/Loading …|Checking …|Not available/.test(document.body.innerText)")
            fits = "document.documentElement.scrollWidth <= innerWidth"
            expect(page.evaluate(fits), f"{place} is wider than {width} pixels")
            check_access(page, axe, f"{place} at {width} pixels")
            has_no_errors(page)
            if pictures and name:
                page.until("the cluster is healthy", "document.getElementById('live').innerText === 'Healthy'"
                                                     " && !document.querySelector('.connection')")
                page.picture(f"{pictures}/{name}-{look}.png")
            page.close()
    print("every page is there, wide and narrow, light and dark, and open to everybody")


def act(browser, base):
    """Does everything that the console can do."""
    page = browser.open(base + "#/data")
    page.until_text("docs")
    row = "main tr:has(a[href$='/docs'])"
    do(page, "Flush …", "Flush", within=row)
    page.until_text("docs")
    do(page, "Compact …", "Compact", within=row)
    page.until_text("compact")
    dropped = "document.querySelectorAll('[aria-label=Dropped] tbody tr').length"
    before = page.evaluate(dropped)
    page.click("films")
    page.until_text("No indexes.")
    page.click("Data", "nav")
    page.click("docs")
    page.until_text("Schema")
    do(page, "Drop …", "Drop", typed="docs")
    page.until_text("docs was dropped")
    # Until then the rows move, and an earlier drop may be the first.
    page.until("both lists know of the drop", f"{dropped} > {before} && !document.querySelector({json.dumps(row)})")
    do(page, "Restore …", "Restore", within=".notice", menu=False)
    page.until_text("Restored docs")
    page.until("docs is listed again", f"document.querySelector({json.dumps(row)})")

    page.click("docs")
    page.until_text("Partitions")
    page.until("the index is listed",
               "/by_vector.*HNSW.*metric_type=L2/s.test(document.querySelector('[aria-label=Indexes]')?.innerText)")
    page.evaluate("document.querySelector('main td a').click()")
    page.until_text("Lineage")
    page.until_text("Pending work")

    page.click("Work", "nav")
    do(page, "Drain …", "Drain")
    do(page, "Undrain …", "Undrain")
    page.until_text("is back in service")

    page.click("Events", "nav")
    page.until_text("collection docs")
    page.until_text("DrainNode")
    page.evaluate("[...document.querySelectorAll('label')].find(one => one.textContent.trim() === 'drop').click()")
    page.until("only drops are left", "document.querySelector('main table')?.innerText.includes('DrainNode') === false")
    page.until_text("was restored")
    expect("kinds=drop" in page.evaluate("location.hash"), "the filter is not in the address")

    # The keyboard alone: to the content, and through a question.
    page.go(base + "#/work")
    page.until("the data node is listed", "document.querySelector('.menu')?.textContent === 'Drain …'")
    page.evaluate("document.querySelector('.opener').focus()")
    page.press("Enter", 13, "\r")
    page.until_text("Drain …")
    page.press("Tab", 9)
    page.press("Enter", 13, "\r")
    page.until("Enter opens the question", "document.getElementById('dialog').open")
    page.press("Escape", 27)
    page.until("Escape closes it", "!document.getElementById('dialog').open")
    check_growth(page)
    has_no_errors(page)
    page.close()
    print("every action asks, and does what it says")


def fail_over(browser, replicas, args):
    """Kills the leader, from which the page comes."""
    leader = leader_of(replicas, args.operator)
    page = browser.open(f"http://{leader}/#/")
    page.until_text("Healthy")
    do(page, "Make leader …", "Transfer")
    page.until(f"{leader} does not lead", "document.querySelector('#toast').innerText.includes('is now the leader')")
    page.until_text("Healthy")
    leader = leader_of(replicas, args.operator)
    page.go(f"http://{leader}/#/")
    page.until_text("Healthy")
    os.kill(replicas.pop(leader), signal.SIGKILL)
    page.until_text("is not responding")
    page.until_text(f"because {leader} was unavailable")
    page.until_text("One more replica failure can stop writes.")
    page.until("the time line shows who is away", "document.querySelector('.lanes .away') !== null")
    if args.pictures:
        page.picture(f"{args.pictures}/failover-light-wide.png")
    page.click("Data", "nav")
    do(page, "Flush …", "Flush")
    page.until_text("films")
    page.until("the flush was answered", "!document.getElementById('dialog').open")
    expect(page.evaluate("location.host") == leader, "the page has left its place")
    page.close()
    print("the page goes on at another replica when its own is killed")


def use_without_leader(browser, replicas, args):
    """Kills the leader, and uses every page and action while it is away."""
    fail_over(browser, replicas, args)
    base = f"http://{next(iter(replicas))}/"
    walk(browser, base, args)
    act(browser, base)


def sign_in(browser, address, token):
    """Opens a page and types the token. Other tabs get it from this one, as long as it is open."""
    page = browser.open(address)
    page.until_text("Sign in")
    # The browser applies autofocus when it next renders, which can be after the text is there.
    page.until("the token field has the focus", "document.activeElement?.name === 'token'")
    page.type(token)
    page.press("Enter", 13, "\r")
    page.until("the token is taken", "!document.querySelector('main')?.innerText.includes('Sign in')")
    return page


def use_own_keys(page, base):
    """A role that is bound to app/ lands on the Keys page, and sees nothing else."""
    page.until_text("limited to keys under app/")
    page.until_text("Counted at")
    page.until("everything has loaded", "!/Loading …|Not available|Permission denied/.test(document.body.innerText)")
    pages = page.evaluate("document.querySelector('nav').innerText")
    expect(pages == "Keys", f"the navigation has {pages}")
    shown = page.evaluate("document.querySelector('main').innerText")
    for text in ("foreign", "Unknown", "127.0.0.1", "History kept"):
        expect(text not in shown, f"a role that is bound to a prefix sees {text!r}:\n{shown}")
    page.click("app/", "[aria-label=Keys]")
    page.click("own", "[aria-label=Keys]")
    page.click("Show value")
    page.until_text("value of app/own")
    for place in ("keys?prefix=foreign/", "key?key=foreign/key"):
        page.go(f"{base}#/{place}")
        page.until_text("Permission denied")
    page.go(base + "#/doctor")
    page.until_text("Largest prefixes")
    has_no_errors(page)


def use_roles(browser, base, args):
    page = browser.open(base + "#/data")
    page.until_text("Sign in")
    page.evaluate("document.querySelector('input').focus()")
    page.type("nonsense")
    page.click("Sign in", "main")
    page.until_text("unknown token")
    page.evaluate("document.querySelector('input').value = ''; document.querySelector('input').focus()")
    page.type(args.reader)
    page.click("Sign in", "main")
    page.until_text("films")
    expect(not page.evaluate("document.querySelectorAll('main button').length"), "readers are shown what they may not do")
    other = browser.open(base + "#/data")
    other.until_text("films")
    header = page.evaluate("document.getElementById('session').innerText")
    expect("reader" in header and "Cluster" in header, f"the header lacks the user or the cluster: {header}")
    other.click("Sign out", "header")
    other.until_text("This cluster requires a token")
    # A hidden tab sends no requests, so it only discards its token and data.
    page.until("the hidden tab is signed out", "!sessionStorage.length && !document.body.innerText.includes('films')")
    other.close()
    page.close()

    page = sign_in(browser, base, args.prefixed)
    use_own_keys(page, base)
    page.click("Sign out", "header")
    page.until_text("This cluster requires a token")
    page.close()

    page = sign_in(browser, base + "#/events", args.operator)
    page.until_text("<img src=x onerror=alert(1)>")
    expect(not page.evaluate("document.querySelector('main img')"), "a name became an element")
    page.close()
    print("a token is typed once, and its role decides; names stay text")


def follow_link(browser, link):
    """Opens what `quorate console` has printed."""
    page = browser.open(link)
    page.until_text("Replicas")
    page.until("the verdict names the token that expires",
               r"/expiring.*in \d+ min/.test(document.querySelector('.verdict').innerText)")
    # This link appears later than the others, and moves them.
    page.until("the navigation has Keys", "document.querySelector('nav').innerText.includes('Keys')")
    page.click("Data", "nav")
    page.until_text("films")
    page.click("Actions", "main")
    page.until_text("Drop …")
    expect("key" not in page.evaluate("location.href"), "the key stays in the address")
    page.close()
    again = browser.open(link)
    again.until_text("It works once")
    print("quorate console shows the page with its own token, and its link works once")
