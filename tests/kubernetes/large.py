"""An API server lists and watches 1 GB of Secrets after its restart, and through a leader kill."""
import json
import os
import time
from concurrent.futures import ThreadPoolExecutor

from .api import UNANSWERED, Refused
from ..stores.polling import until
from ..stores.restore import kill_leader
from ..stores.stores import Quorate
from .system import System

SECRETS, SECRET_BYTES = 2000, 500_000
PATH = "/api/v1/namespaces/default/secrets"
# Seconds for a request that reads all of them.
PATIENCE = 300


def create(api, name, size):
    api.text("POST", PATH, {"metadata": {"name": name}, "stringData": {"chart": "x" * size}}, PATIENCE)


def listed(api):
    """The number of complete Secrets and the list's version, or None while the API server's cache is not filled."""
    try:
        # Version 0 is served from the cache.
        found = json.loads(api.text("GET", f"{PATH}?resourceVersion=0", timeout=PATIENCE))
    except (Refused, *UNANSWERED):
        return None
    complete = [item for item in found["items"] if len(item["data"]["chart"]) >= SECRET_BYTES * 4 // 3]
    return len(complete), found["metadata"]["resourceVersion"]


def list_large(options, folder):
    """Yields what is wrong."""
    folder = os.path.join(folder, "large")
    os.mkdir(folder)
    with System(Quorate, options, folder) as system:
        api, server = system.api, system.kubernetes.server
        for controller in system.kubernetes.clients:
            controller.kill()
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda number: create(api, f"release-{number}", SECRET_BYTES), range(SECRETS)))
        for kills in (False, True):
            server.kill()
            began = time.monotonic()
            server.start()
            system.kubernetes.until_ready()
            if kills:
                kill_leader(system.store)
            count, version = until(lambda: listed(api), "a list of the Secrets", PATIENCE, 1)
            print(f"{count} Secrets are listed {time.monotonic() - began:.0f} s after a restart", flush=True)
            if count != SECRETS:
                yield f"the list has {count} of {SECRETS} Secrets"
        events = api.watch(f"{PATH}?watch=true&resourceVersion={version}", PATIENCE)
        for name in ("before", "after"):
            create(api, name, 10)
            event = next(events)
            if (event["type"], event["object"].get("metadata", {}).get("name")) != ("ADDED", name):
                yield f"the watch has {event} instead of the Secret {name}"
            if name == "before":
                kill_leader(system.store)
        events.close()
        print("a watch has continued through a leader kill", flush=True)
