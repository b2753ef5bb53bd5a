"""Every replica's disk is lost while objects are created, and the replicas are restored from their backup."""
import itertools
import os
import time
from contextlib import suppress

from .api import UNANSWERED, Refused
from .control_plane import ControlPlane
from .deployments import Deployer
from .move import objects, without_versions
from ..stores.restore import PROMISE, enable_backup, kill_leader, restore
from ..stores.stores import Quorate, own_hosts
from .system import certify, make_store
from .writers import PATH


def create(api, names, seconds):
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        with suppress(Refused, *UNANSWERED):
            api.ask("POST", PATH, {"metadata": {"name": next(names)}})
        time.sleep(0.02)


def lose_disks(options, folder):
    """Yields what is lost."""
    folder = os.path.join(folder, "lost-disks")
    os.mkdir(folder)
    *hosts, host = own_hosts(4)
    certificates = certify(options, folder, [*hosts, host])
    target = os.path.join(folder, "backup")
    with make_store(Quorate, options, folder, hosts, certificates) as store:
        enable_backup(store, {"quorate.snapshot.target": target, "quorate.snapshot.schedule": "20s"})
        with ControlPlane(options, folder, host, store, certificates) as kubernetes:
            Deployer(kubernetes.api, lambda wrong: print(wrong, flush=True))
            names = (f"early-{number}" for number in itertools.count())
            for _ in range(2):
                kill_leader(store)
                create(kubernetes.api, names, 8)
            promised = without_versions(objects(kubernetes.api))
            create(kubernetes.api, (f"late-{number}" for number in itertools.count()), PROMISE)
            for member in store.members:
                member.kill()
        restore(store, target)
        with ControlPlane(options, folder, host, store, certificates) as kubernetes:
            found = without_versions(objects(kubernetes.api))
            kubernetes.api.ask("POST", PATH, {"metadata": {"name": "afterwards"}})
    early = {name: uid for name, uid in found.items() if not name[2].startswith("late-")}
    print(f"{len(early)} of {len(promised)} objects are back, and {len(found) - len(early)} later ones", flush=True)
    if early != promised:
        yield f"objects differ after the restore: {set(early.items()) ^ set(promised.items())}"
