"""etcd's flags for TLS and for the sockets that clients use."""
import socket
import ssl
from pathlib import Path

from .commands import TIMEOUT, eventually, failure, output
from .members import CLIENT, Certificates
from .nodes import Nodes, serve_all
from ..stores.stores import ETCD

BRIEFLY = ["--dial-timeout=1s", "--command-timeout=1s"]


def handshake(node, version, ciphers="DEFAULT"):
    """Returns the negotiated cipher suite and the server's certificate, or None if the server rejects the client."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.minimum_version = context.maximum_version = version
    context.set_ciphers(ciphers)
    with socket.create_connection((node.host, ETCD), TIMEOUT) as connection:
        try:
            with context.wrap_socket(connection) as secured:
                return secured.cipher()[0], secured.getpeercert(binary_form=True)
        except (ssl.SSLError, ConnectionError):
            return None


def auto_tls(programs, directory):
    with Nodes(programs, directory) as nodes:
        first, second = cluster = nodes.cluster("member", 2, "https")
        for node in cluster:
            node.flags |= {"auto-tls": "true", "peer-auto-tls": "true"}
            node.client_options = ["--insecure-transport=false", "--insecure-skip-tls-verify"]
        serve_all(cluster, programs.symlink)
        eventually(lambda: first.ctl("put", "key", "value"))
        _, certificate = handshake(second, ssl.TLSVersion.TLSv1_3)
        second.stop()
        second.serve(programs.symlink)
        assert second.get("key") == "value", "the write was not replicated"
        assert handshake(second, ssl.TLSVersion.TLSv1_3)[1] == certificate, "a restart replaced the certificate"
    return "members with --auto-tls and --peer-auto-tls form a cluster, and keep their certificates"


def client_certificates(programs, directory):
    certificates = Certificates(directory)
    for name, host in (("allowed", "app.example"), ("revoked", "app.example"), ("other", "other.example")):
        certificates.issue(name, name, dns_names=[host])
    with Nodes(programs, directory) as nodes:
        node = nodes.one("single", "https")
        node.use_certificates(certificates, "allowed")
        node.flags |= {"client-crl-file": certificates.revoke("revoked"), "client-cert-allowed-hostname": "app.example"}
        node.serve(programs.symlink)
        node.ctl("put", "key", "allowed")
        for name in ("revoked", "other", CLIENT):
            failure(*node.etcdctl(*certificates.etcdctl_options(name), *BRIEFLY, "put", "key", name))
        assert node.get("key") == "allowed", "a rejected client wrote"

        node.stop()
        del node.flags["client-crl-file"], node.flags["client-cert-allowed-hostname"]
        node.serve(programs.symlink)
        for name in ("revoked", "other", CLIENT):
            node.ctl(*certificates.etcdctl_options(name), "put", "key", name)
    return "--client-crl-file and --client-cert-allowed-hostname reject clients that are accepted without them"


def serve_tls(node, certificates):
    """Clients need no certificate."""
    certificates.issue(node.name, node.name, [node.host])
    node.flags["cert-file"], node.flags["key-file"] = certificates.of(node.name)
    node.url = node.flags["advertise-client-urls"] = f"https://{node.host}:{ETCD}"
    node.flags["listen-client-urls"] = node.url
    node.client_options = [f"--cacert={certificates.ca}"]


def cipher_suites(programs, directory):
    listed, unlisted = "ECDHE-ECDSA-AES256-GCM-SHA384", "ECDHE-ECDSA-AES128-GCM-SHA256"
    with Nodes(programs, directory) as nodes:
        node = nodes.one("single")
        serve_tls(node, Certificates(directory))
        # Deployers list suites for both kinds of keys, and some that only Go has.
        suites = ("ECDSA_WITH_AES_256_GCM_SHA384", "RSA_WITH_AES_128_GCM_SHA256", "RSA_WITH_AES_128_CBC_SHA")
        node.flags["cipher-suites"] = ",".join(f"TLS_ECDHE_{suite}" for suite in suites)
        node.serve(programs.symlink)
        assert handshake(node, ssl.TLSVersion.TLSv1_2, f"{unlisted}:{listed}")[0] == listed
        assert not handshake(node, ssl.TLSVersion.TLSv1_2, unlisted), "a suite that is not listed was accepted"
        node.stop()

        node.flags["cipher-suites"] = "TLS_NO_SUCH_SUITE"
        error = node.rejection(programs.symlink)
        assert "TLS_NO_SUCH_SUITE" in error and "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256" in error, f"no remedy: {error}"

        del node.flags["cipher-suites"]
        node.flags["tls-min-version"] = "TLS1.3"
        node.serve(programs.symlink)
        assert not handshake(node, ssl.TLSVersion.TLSv1_2), "TLS 1.2 was accepted"
    return "--cipher-suites and --tls-min-version limit what a client can negotiate"


def mixed_urls(programs, directory):
    with Nodes(programs, directory) as nodes:
        node = nodes.one("single")
        serve_tls(node, Certificates(directory))
        plain, unix = f"http://{next(nodes.hosts)}:{ETCD}", f"unix://{Path(directory, 'etcd.sock')}"
        node.flags["listen-client-urls"] = ",".join((node.url, plain, unix))
        # The second start finds the socket file that the first one left behind.
        for _ in range(2):
            node.serve(programs.symlink)
            for url in (plain, unix):
                output(programs.etcdctl, f"--endpoints={url}", "put", "key", url)
                assert node.get("key") == url, f"the write through {url} is missing"
            failure(programs.etcdctl, f"--endpoints=http://{node.host}:{ETCD}", *BRIEFLY, "get", "key")
            node.kill()
    return "one member serves https, http and a Unix socket, also after it was killed"
