"""Clients that call themselves something else than a host: their `:authority` names several addresses, or is other text.

Each uses three members of etcd, which shows that the client works, and then three replicas of Quorate.
"""
import base64
import json
import os
import socket
import time

import grpc
import pytest

from ..stores.processes import Process
from ..stores.stores import Etcd, Quorate, own_hosts

# Seconds that an answer may take.
PATIENCE = 10
# CoreDNS looks for records of example.net here.
RECORDS = "/skydns/net/example/"
DNS = 53053
COREFILE = """
example.net:{port} {{
    bind {host}
    errors
    etcd {{
        path /skydns
        endpoint {endpoints}
    }}
}}
"""


def field(number, data):
    """A field of a message, with less than 128 bytes."""
    return bytes([number << 3 | 2, len(data)]) + data


def use_grpc(store, *_):
    """gRPC's C++ core, to which one target can be several addresses, writes and reads."""
    for policy in ("pick_first", "round_robin"):
        target = "ipv4:" + ",".join(store.endpoints)
        key, value = f"by {policy}".encode(), os.urandom(8).hex().encode()
        with grpc.insecure_channel(target, options=[("grpc.lb_policy_name", policy)]) as channel:
            # Without a serializer, messages are bytes.
            channel.unary_unary("/etcdserverpb.KV/Put")(field(1, key) + field(2, value), timeout=PATIENCE)
            answer = channel.unary_unary("/etcdserverpb.KV/Range")(field(1, key), timeout=PATIENCE)
        if value not in answer:
            raise ValueError(f"{policy}: what was written is not read: {answer}")


def use_coredns(store, folder, options):
    """CoreDNS 1.8.4, which has Go's client 3.5.0, answers from records in the store."""
    host = own_hosts(1)[0]
    with open(os.path.join(folder, "Corefile"), "w") as file:
        endpoints = " ".join(f"http://{endpoint}" for endpoint in store.endpoints)
        file.write(COREFILE.format(port=DNS, host=host, endpoints=endpoints))
    log = os.path.join(folder, "coredns.log")
    coredns = Process([os.path.join(options.programs, "coredns"), f"-conf={file.name}"], log)
    coredns.start()
    try:
        for address in ("192.0.2.7", "192.0.2.8"):
            key, value = (base64.b64encode(text.encode()).decode() for text in (RECORDS + "www", json.dumps({"host": address})))
            store.ask(store.hosts[0], "kv/put", key=key, value=value)
            deadline = time.monotonic() + PATIENCE
            while (found := resolve(host, "www.example.net")) != address:
                if time.monotonic() > deadline:
                    raise ValueError(f"www.example.net is {found}, and not {address}; see {log}")
                time.sleep(0.1)
    finally:
        coredns.kill()


def resolve(server, name):
    """The address of a name; none if the server knows none, or does not answer."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    # An id, a question that may be passed on, and one name; type A of the internet.
    query = b"\7\7\1\0\0\1\0\0\0\0\0\0" + labels + b"\0\0\1\0\1"
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asking:
        asking.settimeout(1)
        asking.connect((server, DNS))
        try:
            asking.send(query)
            answer = asking.recv(512)
        except OSError:
            return None
    answers = int.from_bytes(answer[6:8], "big")
    # There is one record, and its data is the end of it.
    return socket.inet_ntoa(answer[-4:]) if answers else None


CLIENTS = {"grpc": use_grpc, "coredns": use_coredns}


@pytest.mark.parametrize("client", CLIENTS)
def test_client(client, cluster, options, directory):
    for kind in (Etcd, Quorate):
        CLIENTS[client](cluster(kind), directory, options)
        print(f"{client} works with {kind.name}", flush=True)
