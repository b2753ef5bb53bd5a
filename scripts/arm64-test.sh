#!/usr/bin/env bash
# Cross-compiles quorate for arm64, and runs three replicas under qemu-user: arm64-test.sh TARGET
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/packages.sh
. scripts/packages.sh
# shellcheck source=scripts/processes.sh
. scripts/processes.sh
triple=aarch64-unknown-linux-gnu sysroot=/usr/aarch64-linux-gnu
target=$(realpath -m "$1/arm64")
quorate=$target/$triple/debug/quorate

if [ "${2:-}" != --inside ]; then
    [ -d "$(rustc --print target-libdir --target $triple)" ] || fail "Rust's library for arm64 is missing; run: rustup target add $triple"
    need g++-aarch64-linux-gnu command -v aarch64-linux-gnu-g++
    need qemu-user command -v qemu-aarch64
    install_missing arm64-test
    rocksdb=$(CXX=aarch64-linux-gnu-g++ scripts/rocksdb-source.sh)
    ROCKSDB_LIB_DIR=$rocksdb ROCKSDB_STATIC=1 BINDGEN_EXTRA_CLANG_ARGS=--sysroot=$sysroot CARGO_INCREMENTAL=0 \
        CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc \
        cargo build --locked --package quorate --target $triple --target-dir "$target"
    scripts/check-portable.sh "$quorate"
    exec unshare --map-root-user --mount scripts/arm64-test.sh "$1" --inside
fi

in_a_folder arm64-test
# A replica starts its own binary again, so the kernel must know the emulator. This holds only in this user namespace.
printf '#!/bin/sh\nexec %s -cpu neoverse-n1 -L %s "$@"\n' "$(command -v qemu-aarch64)" $sysroot >"$ROOT/emulator"
chmod +x "$ROOT/emulator"
mount -t binfmt_misc none /proc/sys/fs/binfmt_misc || fail "binfmt_misc in a user namespace needs Linux 6.7"
# Offset 18 of an ELF file has the architecture.
printf ':arm64:M:18:%s::%s:' '\xb7\x00' "$ROOT/emulator" >/proc/sys/fs/binfmt_misc/register

network=$(own_network)
hosts=$network.1,$network.2,$network.3
"$quorate" certs --out "$ROOT/certs" --per-holder --hosts "$hosts" >/dev/null
# Only the peers use TLS. Under emulation, a new process needs longer for its first handshake than commands wait.
replica() {
    start "replica-$1" "$quorate" server --data-dir "$ROOT/$1" --client-listen "$1:13333" --peer-listen "$1:13334" \
        --health-listen "$1:9091" --set "quorate.peer.tls.ca=$ROOT/certs/$1/ca.pem" \
        --set "quorate.peer.tls.cert=$ROOT/certs/$1/cert.pem" --set "quorate.peer.tls.key=$ROOT/certs/$1/key.pem"
}
operator() { "$quorate" --endpoints "$hosts" "$@"; }
for host in ${hosts//,/ }; do replica "$host"; done
operator member apply --members "$hosts" --wait-timeout "$WITHIN"

# Each replica is killed once, so the leader is too.
for host in ${hosts//,/ }; do
    kill -KILL "${PIDS[replica-$host]}"
    wait "${PIDS[replica-$host]}" 2>/dev/null || true
    until_true "a write succeeds without $host" operator meta put "$host" "was down"
    replica "$host"
    until_true "all replicas are healthy" operator status
done
[ "$(operator meta list | grep -c "was down")" = 3 ] || fail "a write is lost"
operator check
operator snapshot save "$ROOT/snapshot"
echo "three replicas for arm64 form a cluster, and keep their writes while each is killed"
