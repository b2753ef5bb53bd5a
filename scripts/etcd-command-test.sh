#!/usr/bin/env bash
# Tests `quorate etcd` with the reference etcd and its tools: etcd-command-test.sh TARGET QUORATE [PART]...
# TARGET is the directory below which etcd is unpacked. The parts are in tests/etcd-command/test.py.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/packages.sh
. scripts/packages.sh
[ $# -ge 2 ] || fail "usage: etcd-command-test.sh TARGET QUORATE [PART]..."
need python3 command -v python3
need openssl command -v openssl
install_missing etcd-command-test

etcd=$(scripts/etcd.sh "$1")
etcdctl=$(scripts/etcd.sh "$1" etcdctl)
etcdutl=$(scripts/etcd.sh "$1" etcdutl)
quorate=$(realpath "$2")
PYTHONPATH=tests/stores exec python3 -B tests/etcd-command/test.py --quorate "$quorate" --etcd "$etcd" \
    --etcdctl "$etcdctl" --etcdutl "$etcdutl" "${@:3}"
