#!/bin/sh
# Breaks the disks of real clusters: test-faults.sh TARGET BIN [OPTION]... with the options of quorate-jepsen faults. With
# only --setup, it checks whether it can run here, and installs missing packages.
set -eu
cd "$(dirname "$0")/.."

. scripts/packages.sh

need_fault_kit test-faults
install_missing test-faults
[ "$1" != --setup ] || exit 0

target=$1
bin=$2
shift 2
jepsen/faults/build.sh "$target/faults"
exec "$bin/quorate-jepsen" faults --kit jepsen/faults --built "$target/faults" "$@"
