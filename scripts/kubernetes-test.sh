#!/usr/bin/env bash
# Runs a Kubernetes without machines on three replicas, and one on three members of etcd: kubernetes-test.sh FOLDER
# QUORATE [OPTION]... with the options of tests/kubernetes/test.py. FOLDER is where Debian's etcd is unpacked, if none is
# installed. RELEASE=1.34.3 is that of the control plane.
#
# Kubernetes is fetched from conda-forge once, and kept in ~/.cache/quorate/conda.
set -euo pipefail
cd "$(dirname "$0")/.."
ETCD=$(scripts/etcd.sh "$1")
QUORATE=$(realpath "$2")
shift 2
RELEASE=${RELEASE:-1.34.3}
. scripts/packages.sh
. scripts/conda.sh
export PYTHON_MODULES=yaml
need python3-yaml scripts/python.sh -c pass
need iproute2 command -v ip
install_missing "Kubernetes test"

conda_programs kubernetes-client=1.34.3
KUBECTL=$PROGRAMS/kubectl
conda_programs kubernetes-helm=4.2.0
HELM=$PROGRAMS/helm
conda_programs "kubernetes-server=$RELEASE" "kubernetes-node=$RELEASE"
PYTHONPATH=tests/stores exec scripts/isolated.sh scripts/python.sh -B tests/kubernetes/test.py --quorate "$QUORATE" --etcd "$ETCD" \
    --programs "$PROGRAMS" --release "$RELEASE" --kubectl "$KUBECTL" --helm "$HELM" "$@"
