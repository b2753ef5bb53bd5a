"""Gives members a network namespace each, on one bridge. Without `create`, all addresses are on loopback."""
import itertools
import os
import random
import subprocess

BRIDGE, PREFIX = "hosts", "10.53"
# The address at which members reach the test's other processes.
local = "127.0.0.1"
_numbers = itertools.count(258)
_isolated = set()


def ip(arguments):
    subprocess.run(["ip", *arguments.split()], check=True)


def create():
    """Creates the bridge, which has no route to any other network."""
    global local
    if subprocess.run(["ip", "-o", "address"], check=True, stdout=subprocess.PIPE).stdout:
        raise RuntimeError("this would change the host's network; start the test with make")
    # For `ip netns`.
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
    local = f"{PREFIX}.0.1"
    ip("link set lo up")
    # Otherwise the bridge's MAC address changes when a host is disconnected.
    ip(f"link add {BRIDGE} address 02:00:00:00:00:01 type bridge")
    ip(f"address add {local}/16 dev {BRIDGE}")
    ip(f"link set {BRIDGE} up")
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[name]


def loopback_hosts(count):
    net = f"127.{random.randrange(1, 255)}.{random.randrange(256)}"
    return [f"{net}.{number}" for number in range(1, count + 1)]


def own_hosts(count):
    """Addresses that nothing else uses, so that any port is free."""
    if not local.startswith(PREFIX):
        return loopback_hosts(count)
    hosts = [f"{PREFIX}.{number // 256}.{number % 256}" for number in itertools.islice(_numbers, count)]
    for host in hosts:
        ip(f"address add {host}/32 dev {BRIDGE}")
    return hosts


def isolate(host):
    """Moves an address into a namespace of its own. Returns the prefix of commands that run there."""
    if not host.startswith(PREFIX):
        return []
    if host not in _isolated:
        _isolated.add(host)
        ip(f"address delete {host}/32 dev {BRIDGE}")
        ip(f"netns add {host}")
        ip(f"link add {host} type veth peer name eth0 netns {host}")
        ip(f"-n {host} address add {host}/16 dev eth0")
        ip(f"-n {host} link set eth0 up")
        ip(f"-n {host} link set lo up")
        reconnect(host)
    return ["nsenter", f"--net=/run/netns/{host}"]


def disconnect(host):
    """Drops all packets to and from a host. Its link stays up, so neither side is notified."""
    ip(f"link set {host} nomaster")


def reconnect(host):
    ip(f"link set {host} master {BRIDGE} up")
