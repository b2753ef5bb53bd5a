"""Clients that read what the writers change: one watches it, one reads it page by page."""
import json
import time

from .api import UNANSWERED, Refused
from .writers import PATH

# How long a watch lasts, in seconds. The next one goes on where it ended.
WATCH = 5
# Seconds in which all must have been told that was changed.
PATIENCE = 30
# Objects that nobody changes, and how many are in a page.
STILL, PAGE = 200, 40


class Watcher:
    """Follows all writers' objects. Each is told with the numbers 1, 2, 3 and so on, and after its end never again."""

    PAUSE = 0

    def __init__(self, api, tell):
        self.api, self.tell = api, tell
        self.events = self.restarts = 0
        self.begin()

    def begin(self):
        self.numbers, self.version = self.listed()

    def listed(self):
        answer = self.api.ask("GET", f"{PATH}?labelSelector=writer")
        numbers = {item["metadata"]["name"]: int(item["data"]["number"]) for item in answer["items"]}
        return numbers, answer["metadata"]["resourceVersion"]

    def step(self):
        path = f"{PATH}?labelSelector=writer&watch=1&allowWatchBookmarks=1"
        try:
            for event in self.api.watch(f"{path}&timeoutSeconds={WATCH}&resourceVersion={self.version}", 2 * WATCH):
                self.take(event)
        except (Refused, *UNANSWERED) as error:
            if getattr(error, "code", None) == 410:
                self.restarts += 1
                self.begin()

    def take(self, event):
        kind, found = event["type"], event["object"]
        if kind == "ERROR":
            raise Refused(found["code"], json.dumps(found))
        version = found["metadata"]["resourceVersion"]
        if int(version) < int(self.version) or (int(version) == int(self.version) and kind != "BOOKMARK"):
            self.tell(f"the watch tells of version {version} after {self.version}")
        self.version = version
        if kind == "BOOKMARK":
            return
        self.events += 1
        name, number = found["metadata"]["name"], int(found["data"]["number"])
        before = self.numbers.pop(name, 0)
        if number != before + (kind != "DELETED"):
            self.tell(f"the watch tells of {name} with number {number} ({kind}) after {before}")
        if kind != "DELETED":
            self.numbers[name] = number

    def finish(self):
        """Waits until it was told of everything. The writers must have ended."""
        wanted, _ = self.listed()
        deadline = time.monotonic() + PATIENCE
        while self.numbers != wanted:
            if time.monotonic() > deadline:
                different = sorted(dict(set(wanted.items()) ^ set(self.numbers.items())))
                self.tell(f"the watch lacks changes of {len(different)} objects, such as {different[:5]}")
                return
            self.step()


class Pager:
    """Reads all objects page by page. Those that nobody changes must be there once."""

    PAUSE = 0.5

    def __init__(self, api, tell):
        self.api, self.tell = api, tell
        self.read = self.expired = 0
        self.still = [f"still-{number:03}" for number in range(STILL)]
        for name in self.still:
            self.api.ask("POST", PATH, {"metadata": {"name": name}})

    def step(self):
        names, versions, rest = [], set(), ""
        try:
            while True:
                page = self.api.ask("GET", f"{PATH}?limit={PAGE}&continue={rest}")
                names += [item["metadata"]["name"] for item in page["items"]]
                versions.add(page["metadata"]["resourceVersion"])
                rest = page["metadata"].get("continue", "")
                if not rest:
                    break
                time.sleep(0.1)
        except (Refused, *UNANSWERED) as error:
            # The history that it reads was compacted meanwhile.
            self.expired += getattr(error, "code", None) == 410
            return
        if [name for name in names if name.startswith("still-")] != self.still or len(set(names)) < len(names):
            self.tell(f"pages with {len(names)} objects lack some, or have some twice")
        if len(versions) > 1:
            self.tell(f"the pages of one list are of the versions {sorted(versions)}")
        self.read += 1

    def finish(self):
        self.step()
