"""Clients that keep sending requests while servers come and go."""
import threading
from collections import Counter
from functools import partial

from .calls import Rejected, b64, grpc, log_in, post
from .commands import TIMEOUT
from ..stores.polling import until

PAUSE = 0.02


class Client(threading.Thread):
    """Repeats `step` within a `with` block."""

    def __init__(self):
        super().__init__(daemon=True)
        self.stopping = threading.Event()

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, failure, *_):
        assert failure or self.is_alive(), f"{type(self).__name__} has crashed"
        self.stopping.set()
        self.join(TIMEOUT)

    def run(self):
        while not self.stopping.wait(PAUSE):
            self.step()


class Writer(Client):
    """Logs in, puts new keys, and records the revision of each acknowledged put."""

    PREFIX = "/app/writes/"

    def __init__(self, host, user, password):
        super().__init__()
        self.host, self.log_in = host, partial(log_in, host, user, password)
        self.token, self.attempts, self.acknowledged = None, 0, []

    def step(self):
        self.attempts += 1
        put = {"key": b64(f"{self.PREFIX}{self.attempts}"), "value": b64(f"value {self.attempts}")}
        try:
            self.token = self.token or self.log_in()
            revision = int(post(self.host, "kv/put", put, self.token)["header"]["revision"])
            self.acknowledged.append({**put, "create_revision": revision, "mod_revision": revision, "version": 1})
        except (OSError, Rejected):
            self.token = None

    def check(self, node):
        """Waits for more writes, and checks that the node has all of them."""
        wanted = len(self.acknowledged) + 10
        until(lambda: len(self.acknowledged) >= wanted, "acknowledged writes", TIMEOUT, PAUSE)
        acknowledged = list(self.acknowledged)
        stored = {each["key"]: each for each in node.keys(self.PREFIX)}
        lost = [each for each in acknowledged if stored.get(each["key"]) != each]
        assert not lost, f"{len(lost)} acknowledged writes are lost or changed, such as {lost[0]}"
        revisions = [each["mod_revision"] for each in acknowledged]
        assert revisions == sorted(set(revisions)), "a revision went back, or was used twice"


class AnonymousClient(Client):
    """Reads and writes without a user, through gRPC and JSON."""

    KEY = "/anonymous"

    def __init__(self, host, existing_key):
        super().__init__()
        self.requests = {
            "gRPC Range": partial(grpc, host, "KV/Range", [existing_key]),
            "gRPC Put": partial(grpc, host, "KV/Put", [self.KEY, "value"]),
            "JSON Range": partial(post, host, "kv/range", {"key": b64(existing_key)}),
            "JSON Put": partial(post, host, "kv/put", {"key": b64(self.KEY), "value": b64("value")}),
        }
        self.succeeded, self.rejected = Counter(), Counter()

    def step(self):
        for name, request in self.requests.items():
            try:
                request()
                self.succeeded[name] += 1
            except Rejected:
                self.rejected[name] += 1
            except OSError:
                pass

    def check(self, node, token):
        """Checks that no request has ever succeeded, and that they only lack a token."""
        before = self.rejected.copy()
        until(lambda: self.succeeded or len(self.rejected - before) == len(self.requests), "rejections", TIMEOUT, PAUSE)
        assert not self.succeeded, f"requests without a user succeeded: {self.succeeded}"
        assert not node.keys(self.KEY), "a put without a user took effect"
        for request in self.requests.values():
            request(token=token)
        node.ctl("del", self.KEY)
