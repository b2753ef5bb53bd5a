"""Which of etcd's data directories Quorate takes over, and that the remedy in each rejection works."""
import hashlib
from argparse import Namespace
from pathlib import Path

from .commands import eventually, failure, output
from .membership import announce
from .nodes import Node, Nodes, serve_all
from ..stores.stores import ETCD


def checksums(directory):
    return {
        path.relative_to(directory): path.is_file() and hashlib.sha256(path.read_bytes()).digest()
        for path in directory.rglob("*")
    }


def fill(node):
    """Returns the keys."""
    lease = node.ctl("lease", "grant", "3600").split()[1]
    for words in (("a", "1"), ("b", "2", f"--lease={lease}"), ("a", "3")):
        node.ctl("put", *words)
    return node.keys()


def check_keys(nodes, expected):
    for node in nodes:
        found = node.keys()
        assert found == expected, f"{node.name} has {found} instead of {expected}"


def check_rejected(node, *phrases):
    before = checksums(node.data_dir)
    error = node.rejection(node.programs.symlink)
    assert all(phrase in error for phrase in phrases), f"the error lacks one of {phrases}: {error}"
    assert checksums(node.data_dir) == before, "the rejected start changed the data directory"


def check_etcd_is_blocked(node: Node) -> None:
    error = node.rejection(node.programs.etcd)
    assert "both member and proxy" in error.lower(), error
    # An embedded etcd does not look for this file.
    proxy = node.data_dir / "proxy"
    hidden = proxy.rename(node.data_dir.with_suffix(".proxy"))
    error = node.rejection(node.programs.etcd)
    assert "not a directory" in error or "failed to open database" in error, error
    hidden.rename(proxy)


def restore(snapshot, node):
    names = ("name", "data-dir", "initial-cluster", "initial-advertise-peer-urls")
    output(node.programs.etcdutl, "snapshot", "restore", snapshot, *(f"--{name}={node.flags[name]}" for name in names))


def own_directory(programs, directory):
    with Nodes(programs, directory) as nodes:
        node = nodes.one("single")
        node.serve(programs.symlink)
        written = fill(node)
        node.stop()
        check_etcd_is_blocked(node)
        output(*node.hand_back())
        node.serve(programs.etcd)
        check_keys([node], written)
    return "etcd starts on a directory that Quorate has created only after the hand-back, and then has the keys"


def separate_wal(programs, directory):
    with Nodes(programs, directory) as nodes:
        node = nodes.one("single")
        node.flags["wal-dir"] = str(Path(directory, "wal"))
        node.serve(programs.etcd)
        fill(node)
        node.stop()
        node.serve(programs.symlink)
        node.ctl("put", "a", "after the takeover")
        written = node.keys()
        node.stop()
        check_etcd_is_blocked(node)
        output(*node.hand_back())
        node.serve(programs.etcd)
        check_keys([node], written)
    return "after a hand-back, etcd starts with its old --wal-dir, and has the current values"


def kept_member_directory(programs: Namespace, directory: str) -> str:
    with Nodes(programs, directory) as nodes:
        node = nodes.one("single")
        node.serve(programs.etcd)
        fill(node)
        node.stop()
        # RKE2's file has the same effect as a mount point in member/, which only root could create.
        (node.data_dir / "name").write_text(node.name)
        node.serve(programs.symlink)
        node.ctl("put", "a", "after the takeover")
        written = node.keys()
        node.stop()
        assert (node.data_dir / "member/wal").is_dir(), "member/ was moved"
        check_etcd_is_blocked(node)
        output(*node.hand_back())
        node.serve(programs.etcd)
        check_keys([node], written)
    return "where member/ must stay, etcd is blocked too, and has the current values after a hand-back"


def restored(programs, directory):
    snapshot = str(Path(directory, "snapshot.db"))
    with Nodes(programs, directory) as nodes:
        source = nodes.one("source")
        source.serve(programs.etcd)
        written = fill(source)
        source.ctl("snapshot", "save", snapshot)
        source.stop()
        for cluster in (nodes.cluster("single", 1), nodes.cluster("member", 3)):
            for node in cluster:
                restore(snapshot, node)
            files = [checksums(node.data_dir / "member") for node in cluster]
            serve_all(cluster, programs.symlink)
            check_keys(cluster, written)
            assert len(cluster[0].json("member", "list")["members"]) == len(cluster), "a member is missing"
            cluster[0].ctl("put", "a", "4")
            check_keys(cluster, cluster[0].keys())
            kept = [checksums(node.data_dir / "before-takeover") for node in cluster]
            assert kept == files, "etcd's files have changed"

        # A restart must not take over the outdated files again.
        written = cluster[0].keys()
        for node in cluster:
            node.kill()
        serve_all(cluster, programs.symlink)
        check_keys(cluster, written)
        check_cluster_hand_back(cluster, written)
    return "one member and three members start on directories from etcdutl; the leader's goes back to etcd with --force"


def check_cluster_hand_back(cluster, written):
    def is_leader(node):
        (status,) = (each["Status"] for each in node.json("endpoint", "status"))
        return status.get("leader") == status["header"]["member_id"]

    *_, leader = in_order = sorted(cluster, key=is_leader)
    for node in in_order:
        node.stop()
    error = failure(*leader.hand_back())
    assert "one of several members" in error and "--force" in error, error
    output(*leader.hand_back("--force"))
    leader.serve(leader.programs.etcd)
    check_keys([leader], written)


def unclean_stop(programs, directory):
    with Nodes(programs, directory) as nodes:
        node, copy = nodes.one("single"), nodes.one("copy")
        copy.serve(programs.symlink)
        importing = [programs.quorate, "migrate", "etcd", f"--endpoints={copy.host}:{ETCD}"]
        importing.append(f"--from-file={node.data_dir}/member/snap/db")
        # etcd then writes its database only when it stops.
        node.flags["backend-batch-interval"] = "1h"
        node.serve(programs.etcd)
        written = fill(node)
        check_rejected(node, "etcd is running", "SIGTERM")
        assert "etcd is running" in failure(*importing)
        node.kill()
        check_rejected(node, "did not stop cleanly", "Start etcd again")
        assert "did not stop cleanly" in failure(*importing)
        # A clean stop deletes this file. Deleting it by hand must not pass for one.
        (preallocated,) = node.data_dir.glob("member/wal/*.tmp")
        preallocated.unlink()
        check_rejected(node, "did not stop cleanly")
        node.serve(programs.etcd)
        node.stop()
        output(*importing)
        node.serve(programs.symlink)
        check_keys([node, copy], written)
    return "the directory of a running or killed etcd is rejected unchanged, and taken over or imported after a clean stop"


def larger_cluster(programs, directory):
    with Nodes(programs, directory) as nodes:
        node, *_ = cluster = nodes.cluster("member")
        serve_all(cluster, programs.etcd)
        written = eventually(lambda: fill(node))
        for each in cluster:
            each.stop()
        check_rejected(node, "one of 3 members", "etcdutl snapshot restore", "--force-new-cluster")
        node.flags["force-new-cluster"] = "true"
        node.serve(programs.symlink)
        check_keys([node], written)
        node.ctl("put", "a", "alone")
        node.stop()
        del node.flags["force-new-cluster"]
        node.serve(programs.symlink)
        assert node.get("a") == "alone", "the write after the takeover is lost"
        members = [member["name"] for member in node.json("member", "list")["members"]]
        assert members == [node.name], f"the members are {members}"
    return "one of three members is rejected unchanged, and continues alone with --force-new-cluster"


def grown_cluster(programs: Namespace, directory: str) -> str:
    with Nodes(programs, directory) as nodes:
        first, second = nodes.one("first"), nodes.one("second")
        first.serve(programs.etcd)
        member_id = announce(first, second, "--learner")
        second.launch(programs.etcd)
        eventually(lambda: first.ctl("member", "promote", member_id))
        second.until_serving()
        for node in (second, first):
            node.stop()
        check_rejected(first, "one of 2 members")
    return "the first member of a cluster that grew through a learner is rejected"
