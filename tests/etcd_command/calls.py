"""Single requests to the etcd API without TLS. Each has its own connection, so it reaches whichever server runs now."""
import base64
import contextlib
import http.client
import json
import socket
import struct

from ..stores.stores import ETCD

TIMEOUT = 30
DATA, HEADERS, RESET, SETTINGS = 0, 1, 3, 4
END_STREAM, ACK, END_HEADERS = 1, 1, 4


class Rejected(Exception):
    """The server responded with an error. Without a response, the error is an OSError."""


def b64(text):
    return base64.b64encode(text.encode()).decode()


@contextlib.contextmanager
def json_response(host, path, request, token=None, timeout=TIMEOUT):
    connection = http.client.HTTPConnection(host, ETCD, timeout=timeout)
    try:
        connection.request("POST", f"/v3/{path}", json.dumps(request), {"Authorization": token} if token else {})
        response = connection.getresponse()
        if response.status != 200:
            raise Rejected(response.read().decode())
        yield response
    except http.client.HTTPException as error:
        raise ConnectionError(error) from error
    finally:
        connection.close()


def post(host, path, request, token=None, timeout=TIMEOUT):
    """Calls the JSON gateway."""
    with json_response(host, path, request, token, timeout) as response:
        return json.loads(response.read())


def log_in(host, user, password):
    return post(host, "auth/authenticate", {"name": user, "password": password})["token"]


def frame(kind, flags, stream, payload=b""):
    return len(payload).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + payload


def string(text):
    """A string with its length, as HPACK encodes it. Below 127 bytes, protobuf does the same."""
    length, more = len(text.encode()), []
    if length >= 127:
        length, rest = 127, length - 127
        while rest >= 128:
            more.append(rest % 128 + 128)
            rest //= 128
        more.append(rest)
    return bytes([length, *more]) + text.encode()


def grpc(host, method, fields, token=None):
    """Calls a unary method, whose first fields are these short strings.

    etcdctl would wait a second between attempts to connect, and so miss the first moments of a server.
    """
    headers = {":method": "POST", ":scheme": "http", ":path": f"/etcdserverpb.{method}", ":authority": host}
    headers |= {"content-type": "application/grpc", "te": "trailers"} | ({"token": token} if token else {})
    block = b"".join(b"\0" + string(name) + string(value) for name, value in headers.items())
    message = b"".join(bytes([number << 3 | 2]) + string(text) for number, text in enumerate(fields, 1))
    with socket.create_connection((host, ETCD), TIMEOUT) as connection, connection.makefile("rb") as received:
        connection.sendall(
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
            + frame(SETTINGS, 0, 0)
            + frame(HEADERS, END_HEADERS, 1, block)
            + frame(DATA, END_STREAM, 1, struct.pack(">BI", 0, len(message)) + message)
        )
        while len(head := received.read(9)) == 9:
            payload, kind, flags = received.read(int.from_bytes(head[:3], "big")), head[3], head[4]
            # Only a successful call has a response message.
            if kind == DATA and payload:
                return
            if kind == HEADERS and flags & END_STREAM:
                raise Rejected(method)
            if kind == SETTINGS and not flags & ACK:
                connection.sendall(frame(SETTINGS, ACK, 0))
            if kind == RESET:
                break
    raise ConnectionError(f"no response to {method}")
