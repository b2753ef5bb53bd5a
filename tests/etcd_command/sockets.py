"""Finds the ports that a process has opened."""
import socket
import struct
from contextlib import suppress
from pathlib import Path

TCP_LISTEN = "0A"


def decode(text):
    """An address in /proc/net is made of 32-bit words in the machine's byte order."""
    host, port = text.split(":")
    packed = b"".join(struct.pack("=I", int(host[at : at + 8], 16)) for at in range(0, len(host), 8))
    return socket.inet_ntop(socket.AF_INET if len(packed) == 4 else socket.AF_INET6, packed), int(port, 16)


def listening(pid):
    """The host and port of each listening TCP socket and each UDP socket."""
    process = Path(f"/proc/{pid}")
    files = set()
    for descriptor in (process / "fd").iterdir():
        with suppress(FileNotFoundError):
            files.add(str(descriptor.readlink()))
    found = set()
    for table in (*process.glob("net/tcp*"), *process.glob("net/udp"), *process.glob("net/udp6")):
        for row in map(str.split, table.read_text().splitlines()[1:]):
            if f"socket:[{row[9]}]" in files and (row[3] == TCP_LISTEN or table.name.startswith("udp")):
                found.add(decode(row[1]))
    return found
