"""Grows, changes and shrinks a cluster with `etcdctl member`, with TLS as kubeadm configures it."""
import re

from .commands import TIMEOUT, eventually, failure
from .members import CLIENT, Certificates
from .nodes import Nodes
from ..stores.polling import until
from ..stores.stores import PEER


def announce(member, node, *options):
    """Adds a node through a member, and gives it the flags that etcdctl prints. Returns its ID."""
    printed = member.ctl("member", "add", node.name, f"--peer-urls={node.peer_url}", *options)
    for name, value in re.findall(r'^ETCD_(\w+)="(.*)"$', printed, re.MULTILINE):
        node.flags[name.lower().replace("_", "-")] = value
    assert node.flags.get("initial-cluster-state") == "existing", printed
    return re.search(r"Member +(\w+) added", printed)[1]


def check_listed(member, voters, learners=(), unstarted=()):
    """A member that has not started has no name and no client URL."""
    members = member.json("member", "list")["members"]
    listed = {
        ",".join(each["peerURLs"]): (each.get("name"), each.get("clientURLs"), each.get("isLearner", False))
        for each in members
    }
    expected = {
        node.peer_url: (*((None, None) if node in unstarted else (node.name, [node.url])), node in learners)
        for node in (*voters, *learners)
    }
    assert listed == expected, f"{member.name} lists {listed} instead of {expected}"


def check_error(member, words, text):
    error = failure(*member.etcdctl("member", *words))
    assert text in error, f"member {' '.join(words)}: {error}"


def join_as_learner(first, node):
    """The order of `kubeadm join`: add a learner, start it, and retry the promotion until it has caught up."""
    member_id = announce(first, node, "--learner")
    check_listed(first, [first], [node], unstarted=[node])
    check_error(first, ["promote", member_id], "in sync with leader")
    check_error(first, ["add", "again", f"--peer-urls={node.peer_url}"], "Peer URLs already exists")
    check_error(first, ["add", "more", "--learner", f"--peer-urls=https://{node.host}:1"], "too many learner members")
    node.launch(node.programs.symlink)
    eventually(lambda: check_listed(first, [first], [node]))
    eventually(lambda: first.ctl("member", "promote", member_id))
    check_error(first, ["promote", member_id], "can only promote a learner member")
    return member_id


def join_as_voter(members, node):
    member_id = eventually(lambda: announce(members[-1], node))
    eventually(lambda: check_listed(members[0], [*members, node], unstarted=[node]))
    members[0].ctl("put", "while", "announced")
    node.serve(node.programs.symlink)

    def check_votes():
        assert not node.json("endpoint", "status")[0]["Status"].get("isLearner"), f"{node.name} is still a learner"

    eventually(check_votes)
    return member_id


def move(member, node, member_id):
    node.peer_url = node.peer_url.replace(str(PEER), str(PEER + 1))
    eventually(lambda: member.ctl("member", "update", member_id, f"--peer-urls={node.peer_url}"))
    node.stop()
    node.flags |= {"listen-peer-urls": node.peer_url, "initial-advertise-peer-urls": node.peer_url}
    node.serve(node.programs.symlink)


def check_quorum_without(absent, others):
    """Both other members must have a vote, and reach each other."""
    absent.kill()
    eventually(lambda: others[0].ctl("put", "without", absent.name))
    assert eventually(lambda: others[1].get("without")) == absent.name
    absent.serve(absent.programs.symlink)


def membership(programs, directory):
    certificates = Certificates(directory)
    with Nodes(programs, directory) as nodes:
        first, second, third = cluster = [nodes.one(name, "https") for name in ("first", "second", "third")]
        for node in cluster:
            node.use_certificates(certificates, CLIENT)
        first.serve(programs.symlink)
        first.ctl("put", "before", "joining")

        second_id = join_as_learner(first, second)
        second.until_serving()
        third_id = join_as_voter([first, second], third)
        for node in cluster:
            eventually(lambda node=node: check_listed(node, cluster))
            assert node.get("before") == "joining", f"{node.name} lacks a write from before it joined"
        check_quorum_without(first, [second, third])

        move(first, third, third_id)
        eventually(lambda: check_listed(second, cluster))
        check_quorum_without(second, [first, third])

        eventually(lambda: first.ctl("member", "remove", second_id))
        until(second.has_ended, "the removed member to exit", TIMEOUT)
        eventually(lambda: check_listed(third, [first, third]))
        eventually(lambda: third.ctl("put", "after", "removing"))
        check_error(first, ["remove", second_id], "member not found")
    return "a learner joins and is promoted, a voter joins, one member moves to another peer URL, and one is removed"
