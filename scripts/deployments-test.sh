#!/usr/bin/env bash
# Runs the deployments in cluster/milvus with Milvus and MinIO, without a container engine, as root:
# deployments-test.sh TARGET QUORATE [OPTION]... TARGET is where etcdctl is unpacked, if it is not installed.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/packages.sh
. scripts/packages.sh
# shellcheck source=scripts/conda.sh
. scripts/conda.sh
# shellcheck source=scripts/milvus-programs.sh
. scripts/milvus-programs.sh

[ "$(id -u)" = 0 ] || fail "this test creates namespaces; run it as root"
etcdctl=$(scripts/etcd.sh "$1" etcdctl)
quorate=$(realpath "$2")
shift 2

need bubblewrap command -v bwrap
need iproute2 command -v ip
need curl command -v curl
install_missing deployments-test
milvus_programs
conda_programs minio-server=2025.01.20.14.49.07
minio=$PROGRAMS/minio
conda_programs docker-compose=5.5.1
PATH=$PROGRAMS:$PATH
conda_programs kubernetes-helm=4.2.0
PATH=$PROGRAMS:$PATH

"$MILVUS_PYTHON" -B scripts/check-deployment.py
# The bridge and the containers' networks exist only in these namespaces, and have no route to any other network.
PYTHONPATH=tests/stores:tests/milvus exec unshare --net --mount "$MILVUS_PYTHON" -B tests/deployments/test.py \
    --quorate "$quorate" --etcdctl "$etcdctl" --minio "$minio" --milvus "$MILVUS_PROGRAMS" "$@"
