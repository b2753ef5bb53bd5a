"""Three members with the flags of etcd's clustering guide: without TLS, with TLS, and with roles."""
import os
import secrets
from functools import partial
from pathlib import Path

from .commands import eventually, failure, output
from .members import Certificates, Cluster
from .sockets import listening
from ..stores.stores import ETCD, PEER, listens


def check_writes(cluster, hosts, value):
    """Writes through each of these members, and reads through the others."""
    for writer in hosts:
        eventually(partial(cluster.put, writer, writer, value))
        for reader in hosts:
            found = eventually(partial(cluster.get, reader, writer))
            assert found == value, f"{reader} has {found!r} after {writer} wrote {value!r}"


def check_members(cluster):
    urls = sorted(map(cluster.url, cluster.hosts))
    members = cluster.json("member", "list")["members"]
    listed = {member["name"]: (member["peerURLs"], member["clientURLs"]) for member in members}
    expected = {name: ([cluster.url(host, PEER)], [cluster.url(host)]) for host, name in cluster.names.items()}
    assert listed == expected, f"member list has {listed}, not {expected}"

    health = cluster.json("endpoint", "health", "--cluster")
    assert sorted(each["endpoint"] for each in health if each["health"]) == urls, health

    statuses = [each["Status"] for each in cluster.json("endpoint", "status")]
    ids = {status["header"]["member_id"] for status in statuses}
    assert ids == {member["ID"] for member in members}, statuses
    clusters = {(status["header"]["cluster_id"], status.get("leader")) for status in statuses}
    assert len(clusters) == 1 and statuses[0].get("leader") in ids, statuses


def check_ports(cluster):
    for host, member in zip(cluster.hosts, cluster.members):
        named = {(host, ETCD), (cluster.second_host[host], ETCD), (host, PEER)}
        found = {address for address in listening(member.running.pid) if address[0] != "127.0.0.1"}
        assert found == named, f"{host} listens on {found}, but its flags name {named}"


def check_cluster(cluster):
    """Uses all members, kills the leader, and uses the others. Returns the killed member and its host."""
    check_writes(cluster, [*cluster.hosts, cluster.second_host[cluster.hosts[0]]], "before")
    eventually(partial(check_members, cluster))
    check_ports(cluster)
    leader = cluster.leader()
    host = cluster.hosts[cluster.members.index(leader)]
    leader.kill()
    others = [other for other in cluster.hosts if other != host]
    for other in others:
        assert eventually(partial(cluster.get, other, host)) == "before", f"{other} lost a write of the killed leader"
    check_writes(cluster, others, "after")
    return leader, host


def check_rejoins(cluster, member, host):
    member.start()
    other = next(other for other in cluster.hosts if other != host)
    assert eventually(partial(cluster.get, host, other)) == "after", f"{host} did not catch up"


def static_cluster(programs, directory):
    with Cluster(programs, directory) as cluster:
        check_rejoins(cluster, *check_cluster(cluster))
    return "three members form a cluster, open only the named ports, and survive the loss of the leader"


def tls_cluster(programs, directory):
    certificates = Certificates(directory)
    with Cluster(programs, directory, certificates=certificates) as cluster:
        failure(*cluster.etcdctl(with_certificate=False), "--command-timeout=1s", "put", "anonymous", "1")
        assert eventually(partial(cluster.get, cluster.hosts[0], "anonymous")) == "", "a client without a certificate wrote"
        member, host = check_cluster(cluster)
        check_kept_out(cluster, member, host)
        check_rejoins(cluster, member, host)
    return "the same with certificates from openssl; a client without one and a peer with another name are rejected"


def check_kept_out(cluster, member, host):
    """Runs a stopped member with a peer certificate of the same CA that has another common name."""
    cluster.certificates.issue_peer(host, "stranger")
    member.start()
    cluster.until("listens", lambda each: listens(each, PEER))
    leader = cluster.leader()
    (follower,) = set(cluster.members) - {member, leader}
    follower.kill()
    # Only the stranger could complete a quorum now.
    failure(*cluster.etcdctl(cluster.hosts[cluster.members.index(leader)]), "--command-timeout=3s", "put", "stranger", "1")
    member.kill()
    follower.start()
    cluster.certificates.issue_peer(host)


def wrong_password(programs, directory):
    file = Path(directory, "operator.token")
    file.touch(0o600)
    file.write_text(secrets.token_hex(32))
    cluster = Cluster(programs, directory)
    for member in cluster.members:
        member.options["env"] = {**os.environ, "QUORATE_ACCESS_ENABLED": "true", "QUORATE_ACCESS_OPERATORTOKEN": str(file)}
    quorate = [programs.quorate, f"--endpoints={cluster.endpoints[0]}", f"--token-file={file}"]
    # The default check writes without a token.
    cluster.until_writable = lambda: eventually(partial(output, *quorate, "status"))
    with cluster:
        password = output(*quorate, "tokens", "create", "--role=writer", "--name=app")
        for host in cluster.hosts:
            eventually(partial(output, *cluster.etcdctl(host), f"--user=app:{password}", "put", "a", "1"))
        error = failure(*cluster.etcdctl(), "--user=app:wrong", "get", "a")
        assert "authentication failed" in error, error
    return "etcdctl with three endpoints reports that authentication failed"
