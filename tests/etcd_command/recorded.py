"""The stores that etcd 3.6 and 3.7 have written, from tests/data/etcd, against what those releases served."""
import json
import tarfile
import urllib.request
from argparse import Namespace
from pathlib import Path
from typing import Any

from .commands import TIMEOUT, failure, output
from .etcd_data import check_rejected
from .nodes import Node, Nodes
from ..stores.stores import ETCD

FIXTURES = Path(__file__).parent.parent / "data" / "etcd"
STORES = ("etcd-3.6.17", "etcd-3.7.4", "etcd-3.5-to-3.7")
ALL_KEYS = {"key": "AA==", "range_end": "AA=="}


class Root:
    """A client of the JSON gateway, in whose format the responses were recorded."""

    def __init__(self, node: Node) -> None:
        self.url = node.url
        self.headers: dict[str, str] = {}
        self.headers["Authorization"] = self.request("auth/authenticate", name="root", password="root")["token"]

    def open(self, path: str, body: dict[str, Any]) -> Any:
        request = urllib.request.Request(f"{self.url}/v3/{path}", json.dumps(body).encode(), self.headers)
        return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=TIMEOUT)

    def request(self, path: str, **body: Any) -> Any:
        with self.open(path, body) as response:
            return json.load(response)

    def check_current(self, expected: dict[str, Any]) -> None:
        keys = self.request("kv/range", **ALL_KEYS)
        assert int(keys["header"]["revision"]) == expected["revision"], "the revision differs"
        assert keys["kvs"] == expected["keys"], "the keys differ"
        assert {lease["ID"] for lease in self.request("lease/leases")["leases"]} == set(expected["leases"])
        for lease, granted in expected["leases"].items():
            found = self.request("lease/timetolive", ID=lease, keys=True)
            assert [found["grantedTTL"], sorted(found.get("keys", []))] == granted, f"lease {lease} differs"
        assert self.request("auth/user/list")["users"] == sorted(expected["users"])
        for user, roles in expected["users"].items():
            assert self.request("auth/user/get", name=user).get("roles", []) == roles, f"user {user} differs"
        assert self.request("auth/role/list")["roles"] == sorted(expected["roles"])
        # etcd 3.6 shows a permission for root that it does not store.
        for role in set(expected["roles"]) - {"root"}:
            assert self.request("auth/role/get", role=role).get("perm", []) == expected["roles"][role], role

    def check_history(self, expected: dict[str, Any]) -> None:
        oldest = self.request("kv/range", revision=expected["compacted"], **ALL_KEYS)
        assert oldest["kvs"] == expected["oldest"], "the keys at the compacted revision differ"
        events: list[Any] = []
        watch = {"start_revision": expected["compacted"], "prev_kv": True, **ALL_KEYS}
        with self.open("watch", {"create_request": watch}) as stream:
            while len(events) < len(expected["events"]):
                events += json.loads(stream.readline())["result"].get("events", [])
        assert events == expected["events"], "the history differs"


def on_directory(nodes: Nodes, store: Path, kind: str) -> Node:
    node = nodes.one(f"{store.name}-{kind}")
    node.data_dir = node.flags["data-dir"] = store / kind
    return node


def check_newer_version(nodes: Nodes, store: Path, importing: list[str]) -> None:
    node = on_directory(nodes, store, "restored")
    database = node.data_dir / "member/snap/db"
    original = database.read_bytes()
    database.write_bytes(original.replace(b"storageVersion3.7.0", b"storageVersion3.8.0"))
    check_rejected(node, "storage version 3.8.0", "migrate etcd --from")
    assert "storage version 3.8.0" in failure(*importing, f"--from-file={node.data_dir}")
    database.write_bytes(original)


def recorded(programs: Namespace, directory: str) -> str:
    for name in STORES:
        store = Path(directory, name)
        with tarfile.open(FIXTURES / f"{name}.tar.xz") as archive:
            archive.extractall(store)
        expected = json.loads((store / "expected.json").read_text())
        with Nodes(programs, directory) as nodes:
            target = nodes.one(f"{name}-target")
            target.serve(programs.symlink)
            importing = [programs.quorate, "migrate", "etcd", f"--endpoints={target.host}:{ETCD}"]
            if name == "etcd-3.7.4":
                check_newer_version(nodes, store, importing)
            output(*importing, f"--from-file={store}/snapshot.db")
            Root(target).check_current(expected)
            assert "did not stop cleanly" in on_directory(nodes, store, "busy").rejection(programs.symlink)
            for kind in ("clean", "restored"):
                node = on_directory(nodes, store, kind)
                node.launch(programs.symlink)
                node.until_logged("ready to serve client requests")
                client = Root(node)
                client.check_current(expected)
                client.check_history(expected)
    return "keys, history, leases, users and roles of etcd 3.6 and 3.7 are equal; a newer storage version is rejected"
