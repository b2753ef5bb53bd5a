"""What systemd and scripts wait for: READY=1 and etcd's line in the log."""
import json
import os
import select
import socket

from .commands import TIMEOUT, output
from .nodes import Nodes
from ..stores.stores import CLIENT, HEALTH, PEER

READY_LINE = "ready to serve client requests"


def notify_socket(node):
    """Stands in for systemd."""
    path = str(node.log.with_suffix(".notify"))
    systemd = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    systemd.bind(path)
    systemd.settimeout(TIMEOUT)
    node.options["env"] = {**os.environ, "NOTIFY_SOCKET": path}
    return systemd


def check_notified(systemd):
    message = systemd.recv(1024)
    assert b"READY=1" in message.splitlines(), message


def check_etcd(nodes):
    first, second = nodes.cluster("member", 2)
    with notify_socket(first) as systemd:
        first.launch(nodes.programs.symlink)
        first.until_logged("not ready")
        assert not select.select([systemd], [], [], 1)[0], "READY=1 was sent without a quorum"
        assert READY_LINE not in first.log.read_text(), "the ready line was logged without a quorum"
        second.launch(nodes.programs.symlink)
        check_notified(systemd)
    first.ctl("put", "key", "value")
    first.until_logged(READY_LINE)
    first.stop()
    records = [json.loads(line) for line in first.log.read_text().splitlines()]
    assert any(record["msg"] == READY_LINE and record["level"] == "info" for record in records), records


def check_server(nodes):
    """cluster/systemd/quorate@.service must start before `quorate init` can run."""
    node, quorate = nodes.one("replica"), nodes.programs.quorate
    ports = {"client": CLIENT, "peer": PEER, "health": HEALTH}
    node.command = [quorate, "server", f"--data-dir={node.data_dir}", "--set=quorate.peer.insecure=true"]
    node.command += [f"--{kind}-listen={node.host}:{port}" for kind, port in ports.items()]
    with notify_socket(node) as systemd:
        node.start()
        check_notified(systemd)
    client = f"{node.host}:{CLIENT}"
    output(quorate, "init", f"--endpoints={client}", f"--members={node.host}:{PEER}={client}")


def readiness(programs, directory):
    with Nodes(programs, directory) as nodes:
        check_etcd(nodes)
        check_server(nodes)
    return "`etcd` sends READY=1 and logs its ready line as JSON once it has a quorum; `quorate server` before init"
