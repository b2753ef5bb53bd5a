"""`quorate keys` and the console's Keys page name the largest resource type and the busiest writer of Kubernetes."""
import json
import os
import subprocess

from ..browser.chrome import Browser
from .control_plane import CLIENT
from ..stores.stores import CLIENT as CLIENT_PORT
from ..stores.stores import Quorate
from .system import AtWork, System
from .writers import PATH

SECRETS, SECRET_BYTES = 40, 30_000
UPDATES = 600
LARGEST, BUSIEST = "/registry/secrets/", "/registry/configmaps/"


def fill(system):
    """Makes secrets the largest resource type, and config maps the most written, while the controllers work."""
    system.prepare()
    system.clients = [system.deployer]
    api = system.api
    with AtWork(system):
        for number in range(SECRETS):
            secret = {"metadata": {"name": f"release-{number}"}, "stringData": {"chart": "x" * SECRET_BYTES}}
            api.ask("POST", "/api/v1/namespaces/default/secrets", secret)
        api.ask("POST", PATH, {"metadata": {"name": "busy"}})
        for number in range(UPDATES):
            api.ask("PUT", f"{PATH}/busy", {"metadata": {"name": "busy"}, "data": {"number": str(number)}})


def check_commands(store):
    largest = store.run("keys", "usage")["prefixes"][0]
    if not largest["prefix"].startswith(LARGEST) or int(largest["bytes"]) < SECRETS * SECRET_BYTES:
        yield f"the largest prefix is {largest}, not {LARGEST}"
    activity = store.run("keys", "writers")
    client, writer = activity["clients"][0], activity["writers"][0]
    if CLIENT not in client["client"] or not writer["prefix"].startswith(BUSIEST):
        yield f"the busiest writer is {client} with {writer}, not {CLIENT} with {BUSIEST}"
    print(f"largest prefix: {largest['prefix']}; busiest writer: {client['client']}, at {writer['prefix']}", flush=True)


def check_page(store, folder, picture):
    """Opens the Keys page through `quorate console`, which has the operator's certificate, and saves a screenshot."""
    command = [store.binary, "console", "--no-browser", "-o=json", f"--endpoints={store.hosts[0]}:{CLIENT_PORT}"]
    command += store.certificates.options("tls", store.client)
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as console:
        try:
            link = next(line for line in console.stdout if '"link"' in line).split('"link"')[1].split('"')[1]
            with Browser(folder) as browser:
                page = browser.open(link, 1280, 820)
                page.click("Keys", "nav")
                firsts = {"Largest prefixes": LARGEST, "Writers by client": CLIENT, "Writers by prefix": BUSIEST}
                for table, text in firsts.items():
                    cell = f"document.querySelector('[aria-label=\"{table}\"] td')"
                    page.until(f"{table} begins with {text}", f"{cell}?.innerText.includes({json.dumps(text)})")
                page.until("the page has loaded", "!/Loading …|Checking …/.test(document.body.innerText)")
                page.picture(picture)
        finally:
            console.terminate()


def inspect_keys(options, folder):
    """Yields what is wrong."""
    folder = os.path.join(folder, "keys")
    os.mkdir(folder)
    with System(Quorate, options, folder) as system:
        # Growth is measured from a replica's first count.
        system.store.run("keys", "usage")
        fill(system)
        yield from system.wrong
        yield from check_commands(system.store)
        if options.picture:
            check_page(system.store, folder, options.picture)
