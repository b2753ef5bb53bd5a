#!/usr/bin/env bash
# Tests that etcd's usual alerts fire under the matching faults, with a real Prometheus: etcd-alerts-test.sh TARGET QUORATE
# TARGET is the directory below which Prometheus and etcdctl are unpacked.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/packages.sh
. scripts/packages.sh
[ $# -eq 2 ] || fail "usage: etcd-alerts-test.sh TARGET QUORATE"
need python3 command -v python3
need gcc command -v gcc
need libc6-dev test -e /usr/include/stdio.h
install_missing etcd-alerts-test

prometheus=$(scripts/unpacked.sh "$1" prometheus prometheus)
etcdctl=$(scripts/etcd.sh "$1" etcdctl)
fsfault=$1/alerts-test/libfsfault.so
mkdir -p "$(dirname "$fsfault")"
gcc -O2 -shared -fPIC -o "$fsfault" jepsen/faults/fsfault.c -ldl -pthread
PYTHONPATH=tests/stores:tests/etcd-command exec python3 -B tests/alerts/test.py --quorate "$2" --etcdctl "$etcdctl" \
    --prometheus "$prometheus" --fsfault "$fsfault"
