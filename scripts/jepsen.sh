#!/bin/sh
# Breaks hosts, networks, disks and processes of a cluster under load: jepsen.sh TARGET BIN [OPTION]... with the options of
# quorate-jepsen run. With only --setup, it checks whether it can run here, and installs missing packages.
set -eu
cd "$(dirname "$0")/.."

. scripts/packages.sh

need_fault_kit jepsen
[ -c /dev/net/tun ] || { mkdir -p /dev/net && mknod /dev/net/tun c 10 200; } ||
    fail "there is no /dev/net/tun here; slow links go over a switch that needs it"
need iproute2 command -v ip
need nftables command -v nft
need iputils-ping command -v ping
need libfaketime ls /usr/lib/*/faketime/libfaketimeMT.so.1
install_missing jepsen
[ "$1" != --setup ] || exit 0

target=$1
bin=$2
shift 2
jepsen/faults/build.sh "$target/faults"
exec "$bin/quorate-jepsen" run --kit jepsen/faults --built "$target/faults" --out "$target/jepsen" "$@"
