"""Upgrades the chart: from earlier releases, while a pod is down, and beside the Job of a failed upgrade."""
import copy
import json
import os
import shutil
import subprocess
import tarfile
from pathlib import Path

from . import chart
from .containers import Spec, Volume
from .engine import Engine
from .membership import PODS, lose_volumes, settle, status, step
from .release import HookFailed, Release
from .writer import Writer

WITH_DATA_NODES = ["--set=tls.generate=true,etcd.insecure=true,dataNodes.volume.enabled=true"]
SERVICE, DOMAIN = "quorate.default", "quorate-peers.default.svc"
ROWS = Path("tests/data/pandas.parquet")


def use_from_another_namespace(release, credential, collection):
    """Writes rows through the Service, which leads to a follower. Returns the addresses that the replicas advertise."""
    engine = release.engine
    follower = next(pod for pod, member in release.members().items() if not member["leads"])
    engine.services[SERVICE] = f"quorate-{follower}"
    spec = Spec(
        f"client-{collection}",
        "quorate",
        command=["ingest", f"/files/{ROWS.name}", f"--collection={collection}", "--create"],
        variables={"QUORATE_ENDPOINTS": SERVICE, "QUORATE_TLS_DIR": "/files"},
        volumes={"/files": Volume(f"files-{collection}", True, {**credential, ROWS.name: ROWS.read_bytes()})},
        namespace="other",
    )
    client = engine.create(spec, release.options)
    short = client.run("quorate", "status", "--endpoints=quorate-0.quorate-peers")
    assert short.returncode != 0, "a short name resolves in another namespace"
    addresses = sorted(member["client_address"] for member in release.members().values())
    if all(DOMAIN in address for address in addresses):
        # Each is a possible target of a redirect, and is in etcd's member list.
        for address in addresses:
            done = client.run("quorate", "whoami", f"--endpoints={address}")
            assert done.returncode == 0, done.stderr
        done = client.run("env", "-i", "/usr/local/bin/etcdctl", f"--endpoints={SERVICE}:2379", "endpoint", "health", "--cluster")
        assert done.returncode == 0 and (done.stdout + done.stderr).count("is healthy") == len(addresses), done.stderr
    engine.complete(spec.name)
    flushed = release.command("flush", f"--collection={collection}", "--wait")
    assert flushed.returncode == 0, flushed.stderr
    segments = json.loads(release.command("segments", "list", f"--collection={collection}", "--output=json").stdout)
    assert sum(each["rows"] for each in segments if each["state"] != "Dropped") == 600, segments
    return addresses


def full_names(count):
    return [f"quorate-{number}.{DOMAIN}:13333" for number in range(count)]


def reissue_certificates(release):
    """Rotates the CA, as docs/helm.md says to get the full names. Returns a writer's credential."""
    out = Path(release.engine.directory, "new-certs")
    hosts = {f"quorate-{number}": f"quorate-{number}.quorate-peers" for number in range(3)}
    holders = {"client": "client", "datanode": "datanode"} | hosts
    command = [release.options.quorate, "certs", f"--out={out}", "--client=client", "--client=datanode", "--client=writer"]
    names = f"localhost,quorate,{SERVICE},{SERVICE}.svc,*.{DOMAIN}"
    subprocess.run([*command, f"--hosts={','.join(hosts.values())}", f"--names={names}"], check=True, capture_output=True)
    ca = (out / "ca.pem").read_bytes()
    release.update_secret({"ca.pem": release.data["quorate-tls"]["ca.pem"] + ca})
    release.update_secret({f"{key}{end}": (out / f"{name}{end}").read_bytes() for key, name in holders.items() for end in (".pem", "-key.pem")})
    release.update_secret({"ca.pem": ca})
    return {"ca.pem": ca, "cert.pem": (out / "writer.pem").read_bytes(), "key.pem": (out / "writer-key.pem").read_bytes()}


def is_upgraded(shown):
    return shown and all(each["supported_feature_level"] == shown["feature_level"] for each in shown["replicas"])


def unpack(archive, directory):
    """Returns the earlier chart, and what `helm upgrade --reuse-values` renders: this chart with the earlier values."""
    earlier, reused = os.path.join(directory, "quorate"), os.path.join(directory, "reused")
    with tarfile.open(archive) as packed:
        packed.extractall(directory, filter="data")
    shutil.copytree(chart.CHART, reused)
    shutil.copy(os.path.join(earlier, "values.yaml"), reused)
    return earlier, reused


def from_96d6b830(options, directory):
    earlier, reused = unpack("tests/data/chart-96d6b830.tar.gz", directory)
    with Engine(directory) as engine:
        release = Release(engine)
        release.upgrade(earlier, options)
        with Writer(engine, PODS) as writer:
            engine.until("the first write", lambda: writer.acknowledged)
            with step("upgrade from the chart of 96d6b830", release, writer, 3):
                release.upgrade(reused, options, "image.tag=new")


def from_last_release(options, directory):
    earlier, reused = unpack("tests/data/0.2.0/chart.tar.gz", directory)
    old = copy.copy(options)
    old.quorate = os.path.realpath(options.other or options.quorate)
    with Engine(directory) as engine:
        release = Release(engine, WITH_DATA_NODES)
        if not options.other:
            # With that chart's arguments, this binary forms a cluster only if the Service responds.
            engine.services["quorate"] = "quorate-0"
        release.upgrade(earlier, old)
        engine.services.clear()
        with Writer(engine, PODS) as writer:
            engine.until("the first write", lambda: writer.acknowledged)
            with step(f"the chart of 0.2.0 is replaced, with {'its' if options.other else 'this'} binary", release, writer, 3):
                release.upgrade(reused, old)
            with step("the image is replaced", release, writer, 3):
                release.upgrade(reused, options, "image.tag=new")
                engine.until("the new feature level", lambda: is_upgraded(status(release.pods()[0])))
            secret = release.data["quorate-tls"]
            operator = {"ca.pem": secret["ca.pem"], "cert.pem": secret["client.pem"], "key.pem": secret["client-key.pem"]}
            addresses = use_from_another_namespace(release, operator, "before")
            assert addresses == [f"quorate-{number}.quorate-peers:13333" for number in range(3)], addresses
            with step("lost volume after the upgrade", release, writer, 3):
                lose_volumes(release, 2)
            with step("new certificates", release, writer, 3):
                credential = reissue_certificates(release)
            assert use_from_another_namespace(release, credential, "after") == full_names(3)
            print("a client in another namespace writes rows before and after; only the new certificates bring the full names", flush=True)


def guarded(options, directory):
    with Engine(directory) as engine:
        # OpenShift assigns the user.
        release = Release(engine, [*WITH_DATA_NODES, "--set=podSecurityContext.runAsNonRoot=true"])
        release.upgrade(chart.CHART, options)
        engine.until("the full names", lambda: sorted(it["client_address"] for it in release.members().values()) == full_names(3))
        use_from_another_namespace(release, release.data["quorate-tls-writer"], "rows")
        print("with a user that the platform assigns, a writer in another namespace reaches every replica and writes rows", flush=True)

        release.delete(0)
        try:
            release.upgrade(chart.CHART, options, "image.tag=next")
            raise AssertionError("an upgrade has restarted the quorum while quorate-0 was down")
        except HookFailed as error:
            assert "would leave 1 of 3 voters" in str(error) and "not ready: quorate-0." in str(error), error
        release.create(0)
        with Writer(engine, PODS) as writer:
            settle(engine, release.pods()[0], 3)
            with step("an upgrade is rejected without quorate-0, but repairs quorate-2", release, writer, 3):
                release.delete(2)
                release.upgrade(chart.CHART, options, "image.tag=next")

            with step("the Job of a failed upgrade reverts no later one", release, writer, 3):
                stale = release.fail_to_scale(chart.CHART, "image.tag=next", "replicas.count=5", pods=4)
                settle(engine, release.pods()[0], 4)
                release.run_hooks(release.render(chart.CHART, "image.tag=next"))
                log = Path(engine.running[stale].process.log)
                engine.until("the Job to hold back", lambda: "another command has removed" in log.read_text())
                release.upgrade(chart.CHART, options, "image.tag=next")


CASES = {"chart-upgrade": from_last_release, "chart-upgrade-96d6b830": from_96d6b830, "chart-guard": guarded}
