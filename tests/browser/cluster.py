"""The cluster of the scenarios, and checks that they share."""

import base64
import json
import os
import subprocess
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ..stores.polling import until
from ..stores.processes import Process
from ..stores.stores import CLIENT, ETCD, HEALTH, PEER, Quorate, is_ready, listens, own_hosts
from .chrome import WITHIN, Page
from .console import LOOKS, check_access, expect

REPLICAS = (1, 2, 3)
HEADER_HEIGHT_MAX = 60
# Below the ports that the kernel gives to connections.
OTHER_PORTS = 23000
# Background work would hide who made a change.
MANUAL = {"dataCoord.enableGarbageCollection": False, "dataCoord.compaction.enableAutoCompaction": False}


class Cluster(Quorate):
    """The replicas by their numbers, with data nodes, and with an address for a fourth replica."""

    def __init__(self, binary: str, directory: str) -> None:
        *hosts, self.spare_host = own_hosts(4)
        self.directory, self.objects, self.axe = directory, os.path.join(directory, "objects"), ""
        self.headers: dict[str, str] = {}
        super().__init__(binary, directory, hosts)
        self.processes = {f"replica-{replica}": member for replica, member in zip(REPLICAS, self.members)}
        self.url = f"http://{self.address(1)}/"

    def __exit__(self, *_: object) -> None:
        self.kill(*self.processes)

    def configure(self, settings: dict[str, object]) -> None:
        super().configure({"quorate.objectStore.url": self.objects, **settings})

    def host(self, replica: int) -> str:
        return [*self.hosts, self.spare_host][replica - 1]

    def address(self, replica: int, port: int = 0) -> str:
        """Ports 0 to 3 are the replica's client, peer, health and etcd port. It uses no other."""
        return f"{self.host(replica)}:{(CLIENT, PEER, HEALTH, ETCD)[port] if port < 4 else OTHER_PORTS + port}"

    def pids(self) -> dict[str, int]:
        """The replicas' process IDs, by their client addresses."""
        return {self.address(replica): self.processes[f"replica-{replica}"].running.pid for replica in REPLICAS}

    def start(self, name: str, *arguments: str) -> Process:
        self.processes[name] = Process([self.binary, *arguments], os.path.join(self.directory, f"{name}.log"))
        self.processes[name].start()
        return self.processes[name]

    def start_replica(self, replica: int, *options: str) -> None:
        host = self.host(replica)
        self.start(f"replica-{replica}", *self.arguments(host, self.data_dir(host)), *options)

    def start_alone(self, replica: int, *options: str) -> None:
        """Makes a replica a cluster of its own."""
        self.start_replica(replica, *options)
        until(lambda: listens(self.host(replica), CLIENT), f"replica {replica} to start", WITHIN)
        members = f"--members={self.address(replica, 1)}={self.address(replica)}"
        command = [self.binary, f"--endpoints={self.address(replica)}", "init", f"--timeout={WITHIN}", members]
        subprocess.run(command, stdout=subprocess.DEVNULL, check=True)

    def start_data_node(self, node: int, *options: str) -> None:
        self.start(f"node-{node}", "datanode", f"--endpoints={self.client_endpoints()}",
                   f"--listen={self.address(1, 99 + node)}", f"--object-store={self.objects}", *options)

    def until_serving(self, replicas: Sequence[int] = REPLICAS) -> None:
        """Waits until every replica serves reads."""
        until(lambda: all(is_ready(self.host(replica)) for replica in replicas), f"{replicas} to serve", WITHIN, 0.1)

    def request(self, path: str, **fields: object) -> Any:
        """Sends a request to etcd's JSON gateway, and returns the open response."""
        url = f"http://{self.address(1, 3)}/v3/{path}"
        return urllib.request.urlopen(urllib.request.Request(url, json.dumps(fields).encode(), self.headers), timeout=WITHIN)

    def etcd(self, path: str, **fields: object) -> Any:
        with self.request(path, **fields) as response:
            return json.load(response)

    def put(self, key: bytes, value: bytes = b"x", lease: int = 0) -> None:
        self.etcd("kv/put", key=encoded(key), value=encoded(value), lease=lease)

    def signal_all(self, number: int) -> None:
        for process in self.processes.values():
            process.running.send_signal(number)

    def kill(self, *names: str) -> None:
        for name in names:
            self.processes.pop(name).kill()


class WithRoles(Cluster):
    """Requires tokens. The operator's is in the file operator.token of the directory."""

    def __init__(self, binary: str, directory: str) -> None:
        super().__init__(binary, directory)
        self.token_file = Path(directory, "operator.token")
        self.headers = {"authorization": self.token_file.read_text()}
        self.configure({"quorate.access.enabled": True, "quorate.access.operatorToken": str(self.token_file)})

    def client_options(self) -> list[str]:
        return [*super().client_options(), f"--token-file={self.token_file}"]

    def until_writable(self) -> None:
        self.until_serving()

    def token(self, role: str, name: str, *options: str) -> str:
        command = [self.binary, "tokens", "create", f"--role={role}", f"--name={name}", *options, *self.client_options()]
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()

    def start_data_node(self, node: int, *options: str) -> None:
        file = Path(self.directory, "node.token")
        file.touch(0o600)
        file.write_text(self.token("node", "node"))
        super().start_data_node(node, f"--token-file={file}", *options)


def until_verdict(page: Page, text: str) -> None:
    page.until(f"the verdict is {text!r}",
               f"document.querySelector('.verdict h2')?.textContent.startsWith({json.dumps(text)})")


def until_tile(page: Page, label: str, value: str) -> None:
    page.until(f"the tile {label} shows {value}",
               f"[...document.querySelectorAll('dt')].some(term => term.textContent === {json.dumps(label)}"
               f" && term.nextSibling.textContent === {json.dumps(value)})")


def expect_absent(page: Page, *texts: str) -> None:
    shown = page.text()
    for text in texts:
        expect(text not in shown, f"the page shows {text!r}:\n{shown}")


def until_pages(page: Page, *titles: str) -> None:
    page.until(f"the navigation has {titles}",
               f"[...document.querySelectorAll('nav a')].map(link => link.textContent).join() === '{','.join(titles)}'")


def until_row(page: Page, table: str, *texts: str) -> None:
    """Waits until one row of a table has all these texts."""
    page.until(f"a row of {table} has {texts}",
               f"[...document.querySelectorAll('[aria-label=\"{table}\"] tbody tr')]"
               f".some(row => {json.dumps(texts)}.every(text => row.textContent.includes(text)))")


def check_looks(page: Page, cluster: Cluster) -> None:
    """Checks that the page fits and is accessible in every layout. The last one is the default."""
    page.until("the page has loaded", "!document.body.innerText.includes('Loading …')")
    for look, (width, height, dark) in reversed(LOOKS.items()):
        page.look_as(width, height, dark)
        expect(page.evaluate(f"document.documentElement.scrollWidth <= {width}"), f"the page is too wide for {look}")
        check_access(page, cluster.axe, look)


def expect_single_lines(page: Page) -> None:
    """Checks that neither the header nor an address in a table wraps."""
    height = page.evaluate("document.querySelector('header').offsetHeight")
    expect(height < HEADER_HEIGHT_MAX, f"the header is {height} pixels high")
    wrapped = page.evaluate(r"""[...document.querySelectorAll('td span')]
        .filter(it => /^[\d.]+:\d+$/.test(it.textContent))
        .filter(it => new Set([...it.getClientRects()].filter(box => box.width).map(box => box.top)).size > 1)
        .map(it => it.textContent)""")
    expect(not wrapped, f"addresses wrap: {wrapped}")


def requests_for(page: Page, text: str) -> int:
    """The number of completed requests with this text in their URL."""
    entries = "performance.getEntriesByType('resource')"
    return int(page.evaluate(f"{entries}.filter(entry => entry.name.includes({json.dumps(text)})).length"))


def until_polled(page: Page, text: str) -> None:
    """Waits for one more request with this text in its URL."""
    page.until(f"{text} is requested again",
               f"performance.getEntriesByType('resource').filter(entry => entry.name.includes({json.dumps(text)}))"
               f".length > {requests_for(page, text)}")


def encoded(content: bytes) -> str:
    return base64.b64encode(content).decode()
