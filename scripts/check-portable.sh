#!/usr/bin/env bash
# Fails if a binary needs newer libraries than Ubuntu 22.04 has, the oldest supported system: check-portable.sh BINARY
set -euo pipefail
needed=$(objdump --private-headers "$1" | sed -n '/^Version References:/,$p' | awk '/^ *0x/ { print $NF }')
code=0
for oldest in GLIBC_2.35 GLIBCXX_3.4.30 CXXABI_1.3.13 GCC_12.0.0; do
    newest=$({ echo "$oldest"; grep "^${oldest%_*}_" <<<"$needed" || true; } | sort --version-sort | tail -n 1)
    if [ "$newest" != "$oldest" ]; then
        echo "$1 needs $newest, and Ubuntu 22.04 has $oldest" >&2
        code=1
    fi
done
exit "$code"
