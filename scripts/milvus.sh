#!/usr/bin/env bash
# Runs Milvus on three replicas that are its etcd and its DataCoord, until Ctrl-C: milvus.sh QUORATE [--demo]
# With --demo it kills the leader under inserts, counts the rows, and exits.
set -euo pipefail
# shellcheck source=scripts/packages.sh
. "$(dirname "$0")/packages.sh"
case "$#:${2-}" in
1: | 2:--demo) ;;
*) fail "usage: $0 QUORATE [--demo]" ;;
esac
[[ -f $1 && -x $1 ]] || fail "$1 is not an executable; build it with: make program"
quorate=$(realpath "$1")
shift
cd "$(dirname "$0")/.."
# shellcheck source=scripts/milvus-programs.sh
. scripts/milvus-programs.sh

# Milvus keeps its PID files in the first of these two that it can write.
if [ -e /tmp/milvus ] && [ ! -w /tmp/milvus ] && [ ! -w /run/milvus ] && [ ! -w /run ]; then
    fail "Milvus cannot write /tmp/milvus, which another user's Milvus has left; remove it with: sudo rm -r /tmp/milvus"
fi

# In the foreground, because stop() must never kill apt.
(
    need python3-venv python3 -c 'import ensurepip'
    need util-linux command -v setpriv
    install_missing Milvus
)

run() {
    export TMPDIR=$directory
    milvus_programs
    # Milvus and the replicas would read the user's ETCD_*, QUORATE_* and proxy variables.
    exec setpriv --pdeathsig KILL env -i PATH="$PATH" TMPDIR="$TMPDIR" AWS_EC2_METADATA_DISABLED=true \
        "$MILVUS_PYTHON" -B -m tests.milvus.demo --quorate "$quorate" --programs "$MILVUS_PROGRAMS" --directory "$directory" "$@"
}

# stop STATUS: kills everything that run() started, and exits. After a failure, the logs are kept.
stop() {
    trap '' INT TERM HUP QUIT PIPE
    set +e
    if [ -n "${!-}" ]; then
        kill -KILL -- "-$!"
        wait "$!"
        for _ in {1..30}; do
            kill -0 -- "-$!" || break
            sleep 0.1
        done
    fi 2>/dev/null
    if [ "$1" = 1 ] && compgen -G "$directory/*.log" >/dev/null; then
        find "$directory" -name milvus.log -exec tail --verbose --lines 5 {} + >&2
        echo "logs and data are kept in $directory" >&2
    else
        rm -rf "$directory"
    fi
    exit "$1"
}

directory=
trap 'stop 129' HUP
trap 'stop 130' INT QUIT
trap 'stop 143' TERM
directory=$(mktemp -d -t quorate-milvus.XXXXXX)
# In a process group of its own: only this shell receives Ctrl-C, and one kill ends all processes at any stage.
set -m
run "$@" </dev/null &
set +m
if wait "$!"; then stop 0; else stop 1; fi
