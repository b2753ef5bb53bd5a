#!/usr/bin/env bash
# Swaps kubeadm's local etcd for Quorate, and lets kubeadm add members: kubeadm-join-test.sh TARGET QUORATE
# TARGET is the directory below which etcd is unpacked. RELEASE=1.34.3 is that of Kubernetes, from conda-forge.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/packages.sh
. scripts/packages.sh
# shellcheck source=scripts/conda.sh
. scripts/conda.sh
[ $# -eq 2 ] || fail "usage: kubeadm-join-test.sh TARGET QUORATE"
[ "$(id -u)" = 0 ] || fail "this mounts an overlay in a namespace and needs root: sudo make kubeadm-join-test"
export PYTHON_MODULES=yaml
need python3-yaml scripts/python.sh -c pass
need iproute2 command -v ip
install_missing kubeadm-join-test

release=${RELEASE:-1.34.3}
etcd=$(scripts/etcd.sh "$1")
etcdctl=$(scripts/etcd.sh "$1" etcdctl)
conda_programs kubernetes-client=1.34.3
kubectl=$PROGRAMS/kubectl
conda_programs "kubernetes-server=$release" "kubernetes-node=$release"
PYTHONPATH=tests/stores:tests/kubernetes exec scripts/isolated.sh scripts/python.sh -B tests/deployments/kubeadm_join.py \
    --quorate "$2" --etcd "$etcd" --etcdctl "$etcdctl" --kubectl "$kubectl" --programs "$PROGRAMS" --release "$release"
