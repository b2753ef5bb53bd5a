"""The proxies between Quorate's replicas and their clients: `quorate sidecar`, and HAProxy as the manual configures it."""
import os
import re
from pathlib import Path

from .network import loopback_hosts
from .processes import Process
from .stores import CLIENT, ETCD, HEALTH, PATIENCE, is_ready, listens

# Certificates must name it.
(HOST,) = loopback_hosts(1)


class Sidecar:
    endpoints = [f"{HOST}:{ETCD}"]
    datacoord = f"{HOST}:{CLIENT}"

    def __init__(self, store):
        self.process = Process(self.command(store), os.path.join(store.folder, "sidecar.log"))

    def command(self, store):
        listen = [f"--etcd-listen={self.endpoints[0]}", f"--datacoord-listen={self.datacoord}", f"--health-listen={HOST}:{HEALTH}"]
        return [store.binary, "sidecar", f"--endpoints={','.join(store.endpoints)}", *listen]

    def is_ready(self):
        return is_ready(HOST)

    def replica_settings(self):
        return {"quorate.milvus.dataCoordAddress": self.datacoord}

    def __enter__(self):
        self.process.start()
        self.process.until_ready("the sidecar", self.is_ready, PATIENCE)
        return self

    def __exit__(self, *_):
        self.process.kill()

    def restart(self):
        self.process.kill()
        self.process.start()


class HAProxy(Sidecar):
    def command(self, store):
        """The shipped file, with the test's addresses."""
        text = Path("cluster/milvus/haproxy.cfg").read_text().replace("127.0.0.1", HOST)
        text = re.sub(r"host(\d):", lambda match: f"{store.hosts[int(match[1]) - 1]}:", text)
        ports = {"2379": ETCD, "13335": CLIENT, "9091": HEALTH}
        file = Path(store.folder, "haproxy.cfg")
        file.write_text(re.sub("|".join(ports), lambda match: str(ports[match[0]]), text))
        return ["haproxy", "-db", "-f", str(file)]

    def is_ready(self):
        return listens(HOST, ETCD)
