#!/bin/sh
# Compiles RocksDB as a static library, once for all checkouts, and prints its directory below ~/.cache/quorate/rocksdb.
# The flags are for Linux on x86-64 or arm64. CXX may name a cross compiler.
#
# Each of RocksDB's 343 files reads the same headers again, which is most of the work. Here sixteen files are compiled
# as one, from the same sources and with the same flags as in the crate librocksdb-sys.
set -eu
cd "$(dirname "$0")/.."
# shellcheck source=scripts/packages.sh
. scripts/packages.sh
compiler=${CXX:-c++}

# Both have instructions for CRC32. On arm64, RocksDB checks at run time that the CPU has them.
machine=$("$compiler" -dumpmachine)
case $machine in
x86_64-*) march=x86-64-v2 ;;
aarch64-*) march=armv8-a+crc+crypto ;;
*) fail "$compiler compiles for $machine, and this script only for x86-64 and arm64" ;;
esac

# Quorate reads none of RocksDB's per-thread counters, and each of them costs a thread-local lookup for every key.
flags="-std=c++20 -O2 -fPIC -fno-semantic-interposition -ffunction-sections -fdata-sections -fno-omit-frame-pointer
    -march=$march -w -include cstdint -DNDEBUG -DNPERF_CONTEXT -DNIOSTATS_CONTEXT -DLZ4=1 -DHAVE_ALIGNED_NEW
    -DHAVE_UINT128_EXTENSION -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX
    -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT
    -DROCKSDB_RANGESYNC_PRESENT"

# package NAME: prints a dependency's name and version, as the directory of its sources is named.
package() {
    sed -n "/^name = \"$1\"\$/{n;s/^version = \"\(.*\)\"\$/$1-\1/p;q;}" Cargo.lock
}
rocksdb=$(package librocksdb-sys)
lz4=$(package lz4-sys)

# Each combination of versions, compiler and flags has its own library.
key=$({ echo "$rocksdb"; echo "$lz4"; "$compiler" --version; echo "$flags"; } | sha256sum | cut -c 1-16)
library=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/rocksdb/$key

# sources METADATA PACKAGE: prints the directory with the sources of a dependency.
sources() {
    manifest=$(printf '%s' "$1" | python3 -c '
import json, sys
for package in json.load(sys.stdin)["packages"]:
    if "{name}-{version}".format(**package) == sys.argv[1]: print(package["manifest_path"])' "$2")
    dirname "$manifest"
}

compile() {
    printf 'setup: compiling RocksDB (some minutes, once)\n'
    metadata=$(cargo metadata --format-version 1 --locked) || fail "cargo could not fetch the dependencies"
    rocksdb=$(sources "$metadata" "$rocksdb")
    lz4=$(sources "$metadata" "$lz4")
    # Left by a run that was killed.
    rm -rf "$library"/build.*
    build=$(mktemp -d "$library/build.XXXXXX")
    trap 'rm -rf "$build"' EXIT
    { grep -v '^util/build_version.cc$' "$rocksdb/rocksdb_lib_sources.txt" | sed "s|^|rocksdb/|"
        echo build_version.cc; } |
        awk -v build="$build" '{ printf "#include \"%s\"\n", $0 >sprintf("%s/%02d.cc", build, (NR - 1) / 16) }'
    # Each compiler needs up to a gigabyte of memory.
    jobs=$(awk -v most="$(nproc)" '/^MemAvailable/ { n = int($2 / 1000000); print n < 1 ? 1 : n < most ? n : most }' /proc/meminfo)
    # shellcheck disable=SC2086
    (cd "$build" && printf '%s\n' *.cc | xargs -P "${jobs:-1}" -I {} "$compiler" $flags \
        -I"$rocksdb/rocksdb/include" -I"$rocksdb/rocksdb" -I"$rocksdb" -I"$lz4/liblz4/lib" -c {} -o {}.o) ||
        fail "RocksDB could not be compiled; see the errors above"
    ar crs "$build/librocksdb.a" "$build"/*.o
    # The rename shows that it is complete.
    mv "$build/librocksdb.a" "$library/librocksdb.a"
}

once "$library/librocksdb.a" compile >&2
printf '%s\n' "$library"
