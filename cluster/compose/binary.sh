#!/bin/sh
# The steps that provide the image's binary: binary.sh source|dist skeleton|binary PATH, in the root of the source tree.
set -eu
case $1-$2 in
source-skeleton)
    mkdir -p "$3"
    find . -name Cargo.toml -exec cp --parents --target-directory "$3" Cargo.lock .cargo/config.toml {} +
    cp -r scripts "$3"
    cargo metadata --no-deps --format-version 1 | grep -o '"src_path":"[^"]*' | while IFS= read -r target; do
        echo 'fn main() {}' | install -D -m 644 /dev/stdin "$3/${target#*"$PWD"/}"
    done
    ;;
dist-skeleton) mkdir -p "$3" ;;
source-binary)
    # The sources are older than what was compiled from the skeleton.
    find . -path ./target -prune -o -name '*.rs' -exec touch {} +
    scripts/release.sh --locked --bin quorate
    install -D --strip target/release/quorate "$3"
    ;;
dist-binary)
    set -- dist/quorate-[0-9]*-"$(dpkg --print-architecture)".tar.gz "$3"
    if [ $# != 2 ] || [ ! -f "$1" ]; then
        echo "error: dist/ must have one tar file for this architecture; run make dist" >&2
        exit 1
    fi
    mkdir -p "$(dirname "$2")"
    tar --extract --file "$1" --to-stdout --wildcards '*/usr/bin/quorate' >"$2"
    chmod 755 "$2"
    ;;
*)
    echo "error: ORIGIN is source or dist, not $1" >&2
    exit 2
    ;;
esac
