# Reports tests that cannot run on this machine. Source it after packages.sh.
# shellcheck shell=sh

# skip WHAT REASON: reports a skipped test, or fails if NO_SKIPS=1.
skip() {
    [ "${NO_SKIPS:-}" != 1 ] || fail "cannot run $1: $2"
    printf 'skipped %s: %s\n' "$1" "$2" >&2
}

# Prints the value for nextest's --run-ignored. The tests that mount a file system are marked #[ignore].
ignored_tests() {
    mount_point=$(mktemp -d)
    if mount -t tmpfs -o size=1m tmpfs "$mount_point" 2>/dev/null; then
        umount "$mount_point"
        rmdir "$mount_point"
        echo all
    else
        rmdir "$mount_point"
        skip "the full-disk tests" "they mount a file system, which needs root"
        echo default
    fi
}
