"""A client that puts keys through every replica's etcd port, and records which puts were acknowledged, and when."""
import base64
import http.client
import itertools
import json
import threading
import time

PAUSE, TIMEOUT = 0.03, 1


def encode(text):
    return base64.b64encode(text.encode()).decode()


def post(connection, method, **body):
    connection.request("POST", f"/v3/kv/{method}", json.dumps(body))
    response = connection.getresponse()
    text = response.read()
    if response.status != 200:
        raise OSError(text)
    return json.loads(text)


class Writer:
    """Writes within a `with`, through whichever container has each of the names at that moment."""

    def __init__(self, engine, names):
        self.engine, self.names, self.numbers = engine, names, itertools.count()
        self.acknowledged = []

    def __enter__(self):
        self.stop, self.since = threading.Event(), time.monotonic()
        self.threads = [threading.Thread(target=self.write, args=[name], daemon=True) for name in self.names]
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stop.set()
        for thread in self.threads:
            thread.join()

    def write(self, name):
        connection = None
        while not self.stop.wait(PAUSE):
            if not (container := self.engine.running.get(name)):
                continue
            connection = connection or http.client.HTTPConnection(container.address, 2379, timeout=TIMEOUT)
            key = encode(f"written/{next(self.numbers)}")
            try:
                post(connection, "put", key=key, value=key)
                self.acknowledged.append((time.monotonic(), key))
            except (OSError, http.client.HTTPException):
                connection.close()
                connection = None

    def take_gap(self):
        """The longest time without an acknowledged put since the last call, in seconds."""
        since, self.since = self.since, time.monotonic()
        times = [since, *sorted(at for at, _ in list(self.acknowledged) if since < at < self.since), self.since]
        return max(after - before for before, after in itertools.pairwise(times))

    def missing(self, container):
        """The number of acknowledged keys that this replica does not return."""
        keys = {key for _, key in list(self.acknowledged)}
        connection = http.client.HTTPConnection(container.address, 2379, timeout=30)
        found = post(connection, "range", key=encode("written/"), range_end=encode("written0"), keys_only=True)
        return len(keys - {each["key"] for each in found.get("kvs", [])})
