#!/bin/sh
# Builds the optimized binaries: release.sh --replica-only, or release.sh [OPTION]... with the options of cargo build.
# They link RocksDB statically, whichever library the other builds use, so they run on other machines.
set -eu
cd "$(dirname "$0")/.."

case $(uname -sm) in
"Linux x86_64" | "Linux aarch64")
    ROCKSDB_LIB_DIR=$(scripts/rocksdb-source.sh)
    export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1
    ;;
esac
if [ "${1:-}" = --replica-only ]; then
    exec cargo build --release --package quorate --no-default-features
fi
exec cargo build --release --workspace "$@"
