#!/bin/sh
# Provides the image's binary: binary.sh source|dist FILE, from the root of the source tree.
set -eu
case $1 in
source)
    cargo build --release --locked -p quorate
    install -D --strip target/release/quorate "$2"
    ;;
dist)
    set -- dist/quorate-[0-9]*-"$(dpkg --print-architecture)".tar.gz "$2"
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
