#!/bin/sh
# Chooses the RocksDB library that cargo links, and names it in .cargo/rocksdb.toml. ROCKSDB says which:
#
#   source      compile it (rocksdb-source.sh)
#   conda       fetch it from conda-forge with micromamba
#   DIRECTORY   the shared library in DIRECTORY or DIRECTORY/lib
#   not set     the previous choice; the first time a library that is installed, else conda, else source
#
# A prebuilt library must have the version of the crate librocksdb-sys, whose headers the bindings are generated from.
set -eu
caller=$PWD
cd "$(dirname "$0")/.."
# shellcheck source=scripts/packages.sh
. scripts/packages.sh
config=.cargo/rocksdb.toml
cache=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/rocksdb
version=$(sed -n '/^name = "librocksdb-sys"$/{n;s/^version = ".*+\(.*\)"$/\1/p;q;}' Cargo.lock)
name=librocksdb.so.$version

# Elsewhere the crate compiles RocksDB itself, unless ROCKSDB_LIB_DIR is set.
case $(uname -sm) in
"Linux x86_64" | "Linux aarch64") ;;
*)
    [ "${ROCKSDB:-source}" = source ] || fail "ROCKSDB=$ROCKSDB needs x86-64 or arm64; set ROCKSDB_LIB_DIR instead"
    rm -f "$config"
    exit 0
    ;;
esac

# usable FILE: whether a shared library loads here and has LZ4, with which data directories are compressed.
usable() {
    [ -f "$1" ] && ldd "$1" 2>&1 | awk '/not found/ { bad = 1 } /liblz4/ { lz4 = 1 } END { exit bad || !lz4 }'
}

# found DIRECTORY...: prints the path of the first usable library in these directories.
found() {
    for directory; do
        for file in "$directory/$name" "$directory/lib/$name"; do
            if usable "$file"; then
                realpath "$file"
                return
            fi
        done
    done
    return 1
}

fetch() {
    command -v micromamba >/dev/null || return 1
    printf 'setup: fetching RocksDB %s from conda-forge (once); ROCKSDB=source compiles it instead\n' "$version"
    rm -rf "$prefix/env"
    MAMBA_ROOT_PREFIX=$prefix/packages CONDA_PKGS_DIRS=$prefix/packages \
        micromamba create -q -y -p "$prefix/env" --override-channels -c conda-forge "rocksdb=$version=*default" ||
        return 1
    rm -rf "$prefix/packages"
    touch "$prefix/complete"
}

# Prints the path of conda-forge's library.
from_conda() {
    prefix=$cache/conda-$version
    once "$prefix/complete" fetch >&2 && found "$prefix/env"
}

# The linker gets a stub with the same functions, whose name is the library's absolute path. So binaries and tests find
# the library without LD_LIBRARY_PATH, and no other library is loaded from its directory.
write_stub() {
    nm --dynamic --defined-only "$shared" | awk '$3 ~ /^rocksdb_/ { print "void " $3 "(void) {}" }' |
        cc -x c -shared -nostdlib -Wl,-soname,"$shared" -o "$library/new.so" -
    mv "$library/new.so" "$library/librocksdb.so"
}

# Prints the previous choice, if it is still there.
previous() {
    choice=$(sed -n 's/^# chosen: //p' "$config" 2>/dev/null) || return 1
    case $choice in
    source) ;;
    */"$name") [ -f "$choice" ] || return 1 ;;
    *) return 1 ;;
    esac
    printf '%s\n' "$choice"
}

case ${ROCKSDB:-} in
"")
    shared=$(previous || found ${CONDA_PREFIX:+"$CONDA_PREFIX"} /usr/local "/usr/lib/$(uname -m)-linux-gnu" /usr/lib64 /usr ||
        from_conda || echo source)
    ;;
source) shared=source ;;
conda)
    shared=$(from_conda) ||
        fail "could not fetch RocksDB $version from conda-forge; install micromamba, or use ROCKSDB=source"
    ;;
*)
    shared=$(cd "$caller" && found "$ROCKSDB") ||
        fail "ROCKSDB=$ROCKSDB: it has no $name that loads here and uses LZ4; name a directory that does, or conda, or source"
    ;;
esac

if [ "$shared" = source ]; then
    library=$(scripts/rocksdb-source.sh)
    static='ROCKSDB_STATIC = "1"'
else
    library=$cache/stub-$(printf '%s' "$shared" | sha256sum | cut -c 1-16)
    once "$library/librocksdb.so" write_stub
    static=
fi

written=$(printf '# chosen: %s\n[env]\nROCKSDB_LIB_DIR = "%s"\n%s' "$shared" "$library" "$static")
[ "$(cat "$config" 2>/dev/null)" = "$written" ] || printf '%s\n' "$written" >"$config"
