#!/bin/sh
# Checks for everything that a build needs. Installs what is missing if it can, and otherwise says exactly
# what to install.
set -eu

. "$(dirname "$0")/packages.sh"

# bindgen loads libclang, the C interface. LLVM's libclang-cpp is another library.
have_libclang() {
    for folder in /usr/lib/llvm-*/lib /usr/lib/*-linux-gnu /usr/lib64 /usr/lib /usr/local/lib \
        "${LIBCLANG_PATH:-/nonexistent}"; do
        for lib in "$folder"/libclang.so* "$folder"/libclang-[0-9]*.so*; do
            [ -e "$lib" ] && return 0
        done
    done
    return 1
}
need g++ command -v g++
need make command -v make
need libclang-dev have_libclang
need python3 command -v python3
need python3-protobuf "$(dirname "$0")/python.sh" -c 'import google.protobuf'

install_missing setup

# The Rust toolchain.
command -v cargo >/dev/null 2>&1 ||
    fail "cargo is missing; install Rust 1.95 or newer, see https://rustup.rs"
version=$(rustc --version | cut -d' ' -f2 | cut -d- -f1)
oldest=$(printf '1.95.0\n%s\n' "$version" | sort -V | head -n 1)
[ "$oldest" = 1.95.0 ] ||
    fail "rustc $version is too old; Quorate needs 1.95 or newer: rustup update stable"

scripts/rocksdb.sh
