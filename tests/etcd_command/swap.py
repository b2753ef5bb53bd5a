"""A real etcd with users, leases and many keys is swapped for Quorate and back, twice, while clients use it."""
import json
import time

from .calls import b64, json_response, log_in, post
from .clients import AnonymousClient, Writer
from .commands import TIMEOUT, failure, output
from .etcd_data import check_etcd_is_blocked, checksums
from .membership import announce
from .nodes import Nodes
from ..stores.polling import until

KEYS, KEYS_PER_TXN = 100_000, 2_000
ROOT, APP = ("root", "root's password"), ("app", "app's password")


def add_user(node, name, password, prefix):
    node.ctl("role", "add", name)
    node.ctl("role", "grant-permission", name, "--prefix", "readwrite", prefix)
    node.ctl("user", "add", f"{name}:{password}")
    node.ctl("user", "grant-role", name, name)


def load(node):
    for first in range(0, KEYS, KEYS_PER_TXN):
        numbers = range(first, first + KEYS_PER_TXN)
        puts = [{"key": b64(f"/data/{number:06}"), "value": b64(f"value {number}")} for number in numbers]
        post(node.host, "kv/txn", {"success": [{"request_put": put} for put in puts]})
    add_user(node, *APP, "/app/")
    node.ctl("role", "grant-permission", "app", "read", "/data/000000", "/data/000010")
    node.ctl("user", "add", "nobody", "--no-password")
    node.ctl("user", "add", ":".join(ROOT))
    node.ctl("user", "grant-role", "root", "root")
    node.ctl("auth", "enable")
    node.client_options = ["--user=" + ":".join(ROOT)]


class Store:
    """The member under test, and what it must have besides the writer's keys."""

    def __init__(self, node):
        self.node, self.changes, self.token = node, 0, None
        self.contents = self.history = self.compacted = self.last_change = None

    def call(self, path, **request):
        return post(self.node.host, path, request, self.token)

    def put(self, key, value, **options):
        return int(self.call("kv/put", key=b64(key), value=b64(value), **options)["header"]["revision"])

    def change(self):
        """Changes every kind of data, so that an outdated copy would be noticed, and records the result."""
        self.changes += 1
        number = self.changes
        self.token = log_in(self.node.host, *ROOT)
        self.compacted = self.put("/data/changed", f"before the compaction {number}") + 1
        self.put("/data/changed", f"at the compaction {number}")
        self.call("kv/compaction", revision=self.compacted, physical=True)
        for lease in (100 + number, 200 + number):
            self.call("lease/grant", ID=lease, TTL=3600 + lease)
            self.put(f"/data/leased/{lease}", "value", lease=lease)
        if number > 1:
            self.call("lease/revoke", ID=200 + number - 1)
        self.call("kv/deleterange", key=b64(f"/data/05000{number}"))
        self.put(f"/data/06000{number}", "second version")
        self.last_change = self.put("/data/changed", f"after the compaction {number}")
        add_user(self.node, f"user{number}", f"password{number}", f"/user{number}/")
        self.token = log_in(self.node.host, *ROOT)
        self.contents, self.history = self.read_contents(), self.read_history()

    def read_contents(self):
        def without_header(path, **request):
            return {name: value for name, value in self.call(path, **request).items() if name != "header"}

        leases = sorted(lease["ID"] for lease in self.call("lease/leases")["leases"])
        leases = [self.call("lease/timetolive", ID=lease, keys=True) for lease in leases]
        users, roles = self.call("auth/user/list")["users"], self.call("auth/role/list")["roles"]
        return {
            "keys": self.node.keys("/data/"),
            "leases": [(lease["ID"], lease["grantedTTL"], lease["keys"]) for lease in leases],
            "users": [(user, without_header("auth/user/get", name=user)) for user in users],
            "roles": [(role, without_header("auth/role/get", role=role)) for role in roles],
        }

    def read_history(self):
        """The changed key as of the compaction, and all events since."""
        events = self.call("kv/range", key=b64("/data/changed"), revision=self.compacted)["kvs"]
        watch = {"key": b64("/data/"), "range_end": b64("/data0"), "start_revision": self.compacted + 1}
        with json_response(self.node.host, "watch", {"create_request": watch}, self.token) as lines:
            for line in lines:
                result = json.loads(line)["result"]
                assert not result.get("canceled"), f"the watch of the history was canceled: {result}"
                events += result.get("events", [])
                if int(events[-1].get("kv", {}).get("mod_revision", 0)) >= self.last_change:
                    return events
        raise AssertionError("the watch of the history ended early")

    def check_contents(self):
        self.token = log_in(self.node.host, *ROOT)
        for kind, found in self.read_contents().items():
            expected = self.contents[kind]
            assert len(found) == len(expected), f"there are {len(found)} {kind} instead of {len(expected)}"
            for one, other in zip(found, expected):
                assert one == other, f"one of the {kind} is {one} instead of {other}"
        newest = self.node.etcdctl(f"--user=user{self.changes}:password{self.changes}")
        output(*newest, "put", f"/user{self.changes}/key", "value")
        error = failure(*newest, "get", "/data/changed")
        assert "permission denied" in error, error

    def check_history(self):
        found = self.read_history()
        assert found == self.history, f"the history is {found} instead of {self.history}"
        error = failure(*self.node.etcdctl("get", "/data/changed", f"--rev={self.compacted - 1}"))
        assert "has been compacted" in error, error


def interrupt_takeover(node):
    node.launch(node.programs.symlink)
    node.until_logged("taking over etcd's data")
    until(lambda: any(node.data_dir.glob("*/state")), "the takeover to write files", TIMEOUT, 0.01)
    node.kill()
    assert "took over etcd's data" not in node.log.read_text(), "the takeover ended before it was interrupted"


def check_etcd_grows(nodes, store):
    second = nodes.one("second")
    second.client_options = store.node.client_options
    # etcd takes up to 4 s to set its version. Without a quorum it cannot, and no member can join.
    until(lambda: "not_decided" not in store.node.version(), "etcd to set its cluster version", TIMEOUT, 0.1)
    announce(store.node, second)
    second.serve(nodes.programs.etcd)
    store.node = second
    store.check_contents()


def swap(programs, directory):
    with Nodes(programs, directory) as nodes:
        node = nodes.one("first")
        node.flags["max-txn-ops"] = KEYS_PER_TXN
        node.serve(programs.etcd)
        load(node)
        store, takeovers = Store(node), []
        with Writer(node.host, *APP) as writer, AnonymousClient(node.host, "/data/000000") as anonymous:

            def check():
                store.check_contents()
                writer.check(node)
                anonymous.check(node, store.token)

            store.change()
            writer.check(node)
            node.stop()
            # Until a takeover is complete, etcd's data is current, and etcd may continue with it.
            interrupt_takeover(node)
            node.serve(programs.etcd)
            for _ in range(2):
                check()
                store.change()
                node.stop()
                files, start = checksums(node.data_dir / "member"), time.monotonic()
                node.serve(programs.symlink)
                takeovers.append(time.monotonic() - start)
                check()
                store.check_history()
                store.change()
                failure(*node.hand_back())
                node.stop()
                check_etcd_is_blocked(node)
                assert checksums(node.data_dir / "before-takeover") == files, "etcd's files have changed"
                output(*node.hand_back())
                node.serve(programs.etcd)
            check()
        check_etcd_grows(nodes, store)
    return (
        f"{KEYS} keys, leases and users go to Quorate (in {max(takeovers):.0f} s) and back twice; "
        f"all {len(writer.acknowledged)} acknowledged writes are kept, "
        f"and all {anonymous.rejected.total()} responses to requests without a user are errors"
    )
