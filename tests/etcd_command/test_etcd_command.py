"""Starts replicas from etcd's command line, through a symlink named `etcd`, and uses them with the real etcdctl."""
import pytest

from .clusters import static_cluster, tls_cluster, wrong_password
from .etcd_data import (
    grown_cluster,
    kept_member_directory,
    larger_cluster,
    own_directory,
    restored,
    separate_wal,
    unclean_stop,
)
from .flags import flags
from .listeners import auto_tls, cipher_suites, client_certificates, mixed_urls
from .membership import membership
from .readiness import readiness
from .recorded import recorded
from .swap import swap

STARTING = (flags, static_cluster, tls_cluster, wrong_password, membership, readiness)
LISTENING = (auto_tls, client_certificates, cipher_suites, mixed_urls)
SWAPPING = (own_directory, restored, separate_wal, kept_member_directory, swap)
READING = (unclean_stop, larger_cluster, grown_cluster, recorded)
PARTS = {part.__name__: part for part in (*STARTING, *LISTENING, *SWAPPING, *READING)}


@pytest.mark.parametrize("part", PARTS)
def test_etcd_command(part, programs, directory):
    print(PARTS[part](programs, directory))
