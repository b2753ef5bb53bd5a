"""A static cluster that starts from etcd's flags, and certificates from openssl for it."""
import json
import os
from pathlib import Path

from .commands import output
from ..stores.stores import ETCD, PEER, Store, own_hosts

CLIENT = "client"
PEER_NAME = "member"


class Certificates:
    """A CA that knows nothing of Quorate. It has the interface of `stores.Certificates`."""

    def __init__(self, directory):
        self.directory = directory
        self.ca, self.ca_key = self.of("ca")
        self.create("ca", "test CA")
        self.issue(CLIENT, CLIENT)

    def of(self, name):
        return os.path.join(self.directory, f"{name}.crt"), os.path.join(self.directory, f"{name}.key")

    def create(self, name, common_name, *options):
        certificate, key = self.of(name)
        new_key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", key]
        output("openssl", "req", "-x509", *new_key, "-subj", f"/CN={common_name}", "-out", certificate, *options)

    def issue(self, name, common_name, hosts=(), dns_names=()):
        extensions = ["basicConstraints=CA:FALSE", "extendedKeyUsage=clientAuth" + (",serverAuth" if hosts else "")]
        if names := [f"IP:{host}" for host in hosts] + [f"DNS:{each}" for each in dns_names]:
            extensions.append("subjectAltName=" + ",".join(names))
        options = [word for extension in extensions for word in ("-addext", extension)]
        self.create(name, common_name, "-CA", self.ca, "-CAkey", self.ca_key, *options)

    def issue_peer(self, host, common_name=PEER_NAME):
        # etcd also compares a peer's source address with its certificate.
        self.issue(f"peer-{host}", common_name, [host, "127.0.0.1"])

    def revoke(self, name):
        """Returns a revocation list with this certificate."""
        index, config, revoked = (Path(self.directory, file) for file in ("index.txt", "ca.cnf", "revoked.crl"))
        index.touch()
        config.write_text(f"[ca]\ndefault_ca = own\n[own]\ndatabase = {index}\ndefault_md = sha256\n")
        ca = ["openssl", "ca", "-config", str(config), "-cert", self.ca, "-keyfile", self.ca_key]
        output(*ca, "-revoke", self.of(name)[0])
        output(*ca, "-gencrl", "-crldays", "1", "-out", str(revoked))
        return revoked

    def etcdctl_options(self, name):
        certificate, key = self.of(name)
        return [f"--cacert={self.ca}", f"--cert={certificate}", f"--key={key}"]


class Cluster(Store):
    """Each member has a second client URL, in place of the one on 127.0.0.1 in etcd's clustering guide."""

    name = "member"

    def __init__(self, programs, directory, certificates=None):
        self.programs = programs
        addresses = own_hosts(6)
        hosts = addresses[:3]
        self.second_host = dict(zip(hosts, addresses[3:]))
        self.names = {host: f"infra{number}" for number, host in enumerate(hosts)}
        super().__init__(programs.symlink, directory, hosts, certificates, CLIENT)

    def arguments(self, host, data_dir):
        flags = {
            "--name": self.names[host],
            "--data-dir": data_dir,
            "--initial-advertise-peer-urls": self.url(host, PEER),
            "--listen-peer-urls": self.url(host, PEER),
            "--listen-client-urls": f"{self.url(host)},{self.url(self.second_host[host])}",
            "--advertise-client-urls": self.url(host),
            "--initial-cluster-token": "etcd-cluster-1",
            "--initial-cluster": ",".join(f"{name}={self.url(each, PEER)}" for each, name in self.names.items()),
            "--initial-cluster-state": "new",
        }
        switches = []
        if self.certificates:
            self.certificates.issue(host, self.names[host], [host, self.second_host[host]])
            self.certificates.issue_peer(host)
            for prefix, name in (("--", host), ("--peer-", f"peer-{host}")):
                flags[f"{prefix}cert-file"], flags[f"{prefix}key-file"] = self.certificates.of(name)
                flags[f"{prefix}trusted-ca-file"] = self.certificates.ca
                switches.append(f"{prefix}client-cert-auth")
            flags["--peer-cert-allowed-cn"] = PEER_NAME
        return [word for flag in flags.items() for word in flag] + switches

    def url(self, host, port=ETCD):
        return f"{self.scheme}://{host}:{port}"

    def etcdctl(self, *hosts, with_certificate=True):
        """The start of an etcdctl command for these members, or for all."""
        command = [self.programs.etcdctl, "--endpoints=" + ",".join(map(self.url, hosts or self.hosts))]
        if self.certificates:
            command.append(f"--cacert={self.certificates.ca}")
            if with_certificate:
                certificate, key = self.certificates.of(CLIENT)
                command += [f"--cert={certificate}", f"--key={key}"]
        return command

    def json(self, *words):
        return json.loads(output(*self.etcdctl(), "--write-out=json", *words))

    def get(self, host, key):
        return output(*self.etcdctl(host), "get", key, "--print-value-only")

    def put(self, host, key, value):
        output(*self.etcdctl(host), "put", key, value)
