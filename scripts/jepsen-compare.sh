#!/bin/sh
# Runs a comparison of quorate-jepsen with etcd: jepsen-compare.sh TARGET compare|calm|stalled|distance [OPTION]...
set -eu
cd "$(dirname "$0")/.."

target=$1
command=$2
shift 2
jepsen/faults/build.sh "$target/faults"
etcd=$(scripts/etcd.sh "$target")
exec "$target/release/quorate-jepsen" "$command" --etcd "$etcd" --built "$target/faults" \
    --out "$target/jepsen/$command" "$@"
