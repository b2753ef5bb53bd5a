#!/usr/bin/env bash
# Runs an unmodified Milvus on three replicas: milvus-test.sh FOLDER QUORATE [OPTION]... with the options of
# tests/milvus/test.py. FOLDER is where Debian's etcd is unpacked, if none is installed.
#
# Milvus and its client are fetched from PyPI once, and kept in ~/.cache/quorate/milvus. MinIO comes from conda-forge.
set -euo pipefail
cd "$(dirname "$0")/.."
ETCD=$(scripts/etcd.sh "$1")
QUORATE=$(realpath "$2")
shift 2
. scripts/packages.sh
. scripts/conda.sh
. scripts/milvus-programs.sh

need strace command -v strace
need haproxy command -v haproxy
need iproute2 command -v ip
milvus_programs
conda_programs minio-server=2025.01.20.14.49.07
# No S3 client is to look for credentials on the network.
export AWS_EC2_METADATA_DISABLED=true
PYTHONPATH=tests/stores exec scripts/isolated.sh "$MILVUS_PYTHON" -B tests/milvus/test.py --quorate "$QUORATE" --etcd "$ETCD" --programs "$MILVUS_PROGRAMS" \
    --minio "$PROGRAMS/minio" "$@"
