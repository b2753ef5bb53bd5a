"""Replicas with TLS and roles on the client and etcd ports, and a DataCoord port without them."""
import os
from pathlib import Path

import grpc
from grpc import StatusCode

from ..stores import sidecar
from ..stores.stores import CLIENT, ETCD, Certificates, Quorate

DATACOORD = 53335
OPERATOR, MILVUS = "ops", "milvus"
# Milvus does not start until it can read the key `health`, which is outside its root path.
ROLES = f"{OPERATOR}=operator, {MILVUS}=writer by-dev/ health"
# Clients without a certificate.
PLAINTEXT, ANONYMOUS = "plaintext", "anonymous"

# Requests, as method and serialized message. Field 1 of a Range is the key.
READ_OWN_KEY = "/etcdserverpb.KV/Range", b"\x0a\x08by-dev/a"
READ_OTHER_KEY = "/etcdserverpb.KV/Range", b"\x0a\x07other/a"
FOR_MILVUS = "/milvus.proto.data.DataCoord/GetSegmentStates", b""
# Without a command, it changes nothing.
FOR_OPERATORS = "/milvus.proto.data.DataCoord/GcControl", b""
LIST_COLLECTIONS = "/quorate.collection.v1.Collections/ListCollections", b""

EXPECTED = [
    (ETCD, MILVUS, READ_OWN_KEY, StatusCode.OK),
    (ETCD, OPERATOR, READ_OTHER_KEY, StatusCode.OK),
    (ETCD, MILVUS, READ_OTHER_KEY, StatusCode.PERMISSION_DENIED),
    (ETCD, ANONYMOUS, READ_OWN_KEY, StatusCode.UNAUTHENTICATED),
    (ETCD, PLAINTEXT, READ_OWN_KEY, StatusCode.UNAVAILABLE),
    (CLIENT, OPERATOR, FOR_OPERATORS, StatusCode.OK),
    (CLIENT, OPERATOR, LIST_COLLECTIONS, StatusCode.OK),
    (CLIENT, MILVUS, FOR_OPERATORS, StatusCode.PERMISSION_DENIED),
    (CLIENT, ANONYMOUS, FOR_MILVUS, StatusCode.UNAUTHENTICATED),
    (CLIENT, PLAINTEXT, FOR_MILVUS, StatusCode.UNAVAILABLE),
    (DATACOORD, PLAINTEXT, FOR_MILVUS, StatusCode.OK),
    (DATACOORD, PLAINTEXT, FOR_OPERATORS, StatusCode.PERMISSION_DENIED),
    (DATACOORD, PLAINTEXT, LIST_COLLECTIONS, StatusCode.PERMISSION_DENIED),
    (DATACOORD, PLAINTEXT, READ_OWN_KEY, StatusCode.PERMISSION_DENIED),
]


class SecuredQuorate(Quorate):
    def __init__(self, binary, directory, hosts):
        certificates = Certificates(binary, os.path.join(directory, "certs"), hosts, [OPERATOR, MILVUS], [sidecar.HOST])
        super().__init__(binary, directory, hosts, certificates, OPERATOR)

    def arguments(self, host, directory):
        settings = {"listen.dataCoord": f"{host}:{DATACOORD}", "access.enabled": "true", "access.certificates": ROLES}
        return [*super().arguments(host, directory), *(f"--set=quorate.{key}={settings[key]}" for key in settings)]

    def milvus_settings(self):
        certificate, key = self.certificates.of(MILVUS)
        return {
            "etcd.ssl.enabled": True,
            "etcd.ssl.tlsCert": certificate,
            "etcd.ssl.tlsKey": key,
            "etcd.ssl.tlsCACert": self.certificates.ca,
        }

    def connect(self, address, client):
        if client == PLAINTEXT:
            return grpc.insecure_channel(address)
        identity = () if client == ANONYMOUS else reversed(self.certificates.of(client))
        files = (Path(file).read_bytes() for file in (self.certificates.ca, *identity))
        return grpc.secure_channel(address, grpc.ssl_channel_credentials(*files))


def port_problems(store):
    """Sends each request to the leader, to the followers, which forward it, and through the sidecar."""
    proxied = {ETCD: store.sidecar.endpoints[0], DATACOORD: store.sidecar.datacoord}
    for port, client, (method, request), expected in EXPECTED:
        for address in filter(None, [*(f"{host}:{port}" for host in store.hosts), proxied.get(port)]):
            with store.connect(address, client) as channel:
                response = channel.unary_unary(method).future(request, timeout=10)
                code, details = response.code(), response.details()
            if code != expected:
                yield f"{address}, {client} client, {method}: {code.name} ({details}), expected {expected.name}"
