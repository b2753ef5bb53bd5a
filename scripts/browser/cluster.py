"""The cluster of the scenarios, and checks that they share."""

import base64
import json
import os
import subprocess
import time
import urllib.request
from collections.abc import Sequence
from typing import Any

from chrome import WITHIN, Page
from console import LOOKS, check_access, expect

REPLICAS = (1, 2, 3)
HEADER_HEIGHT_MAX = 60


class Cluster:
    """Three replicas and any number of data nodes on loopback ports."""

    def __init__(self, program: str, directory: str, base_port: int, axe: str) -> None:
        self.program, self.directory, self.base_port, self.axe = program, directory, base_port, axe
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")}
        self.endpoints = ",".join(self.address(replica) for replica in REPLICAS)
        self.url = f"http://{self.address(1)}/"

    def address(self, replica: int, offset: int = 0) -> str:
        return f"127.0.0.1:{self.base_port + 10 * (replica - 1) + offset}"

    def start(self, name: str, *arguments: str) -> None:
        with open(f"{self.directory}/scenario-{name}.log", "ab") as log:
            self.processes[name] = subprocess.Popen(
                [self.program, *arguments], stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self.environment)

    def start_replica(self, replica: int, *options: str) -> None:
        ports = enumerate(("client", "peer", "health", "etcd"))
        settings = [f"--set=quorate.listen.{name}={self.address(replica, offset)}" for offset, name in ports]
        self.start(f"replica-{replica}", "server", f"--data-dir={self.directory}/scenario-{replica}", *settings,
                   "--set=quorate.peer.insecure=true", f"--set=quorate.objectStore.url={self.directory}/scenario-objects",
                   *options)

    def start_data_node(self, node: int) -> None:
        self.start(f"node-{node}", "datanode", f"--endpoints={self.endpoints}", f"--listen={self.address(1, 99 + node)}",
                   f"--object-store={self.directory}/scenario-objects")

    def form(self, replicas: Sequence[int] = REPLICAS, *options: str) -> None:
        for replica in replicas:
            self.start_replica(replica, *options)
        members = ",".join(f"{self.address(replica, 1)}={self.address(replica)}" for replica in replicas)
        command = [self.program, f"--endpoints={self.address(replicas[0])}", "init", f"--members={members}"]
        deadline = time.monotonic() + WITHIN
        while (result := subprocess.run(command, capture_output=True, env=self.environment, check=False)).returncode:
            expect(time.monotonic() < deadline, f"quorate init fails: {result.stderr.decode()}")
            time.sleep(0.1)

    def run(self, *arguments: str) -> None:
        """Runs a command against the cluster."""
        command = [self.program, f"--endpoints={self.endpoints}", *arguments]
        result = subprocess.run(command, capture_output=True, env=self.environment, check=False)
        expect(result.returncode == 0, f"quorate {arguments[0]} fails: {result.stderr.decode()}")

    def until_serving(self, replicas: Sequence[int] = REPLICAS) -> None:
        """Waits until every replica serves reads."""
        deadline = time.monotonic() + WITHIN
        for replica in replicas:
            while True:
                try:
                    urllib.request.urlopen(f"http://{self.address(replica, 2)}/readyz", timeout=WITHIN).close()
                    break
                except OSError as error:
                    expect(time.monotonic() < deadline, f"replica {replica} is not ready: {error}")
                    time.sleep(0.1)

    def request(self, path: str, **fields: object) -> Any:
        """Sends a request to etcd's JSON gateway, and returns the open response."""
        return urllib.request.urlopen(f"http://{self.address(1, 3)}/v3/{path}", json.dumps(fields).encode(), WITHIN)

    def etcd(self, path: str, **fields: object) -> Any:
        with self.request(path, **fields) as response:
            return json.load(response)

    def put(self, key: bytes, value: bytes = b"x", lease: int = 0) -> None:
        self.etcd("kv/put", key=encoded(key), value=encoded(value), lease=lease)

    def signal_all(self, number: int) -> None:
        for process in self.processes.values():
            process.send_signal(number)

    def kill(self, *names: str) -> None:
        for name in names:
            process = self.processes.pop(name)
            process.kill()
            process.wait()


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
