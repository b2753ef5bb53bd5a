#!/bin/sh
# Runs the tests of the workspace. Every test is either quick or slow.
#
#   test.sh quick [REVISION]   all quick tests, or those that the changes since a commit can affect
#   test.sh slow
#   test.sh consensus          the part of slow that CI runs
#   test.sh named NAME         the tests whose names contain NAME; it builds only what they need
set -eu
cd "$(dirname "$0")/.."

# shellcheck source=scripts/packages.sh
. scripts/packages.sh
# shellcheck source=scripts/skips.sh
. scripts/skips.sh

# What takes more than a minute alone.
slow='(binary(simulation) and not test(/^(event_times|dead_nodes)::|after_a_weekend/))
    or test(/^malformed_requests::/) or test(a_third_data_node_gets_a_hundred)
    or test(every_variant_of_every_mistake)'
# .config/nextest.toml says how many of these slots a test takes.
slots=${NEXTEST_TEST_THREADS:-$((3 * $(nproc)))}
selection=--workspace
case $#:${1:-} in
1:quick) filter="not ($slow)" ;;
2:quick)
    filter="not ($slow)"
    selection=$(python3 scripts/select-tests.py since "$2")
    [ -n "$selection" ] || { echo "no change since $2 can affect a test"; exit 0; }
    # The changed package may have no tests.
    export NEXTEST_NO_TESTS=warn
    ;;
1:slow) filter=$slow ;;
1:consensus) filter='binary(simulation) and test(/^regressions::|^the_same_seed_gives_the_same_trace$/)' ;;
2:named)
    selected=$(python3 scripts/select-tests.py named "$2")
    programs=$(echo "$selected" | sed -n 2p)
    # shellcheck disable=SC2086
    [ -z "$programs" ] || cargo build --workspace $programs
    # shellcheck disable=SC2046
    exec cargo nextest run $(echo "$selected" | sed -n 1p) --test-threads "$slots" --run-ignored all -- "$2"
    ;;
*) fail "usage: test.sh quick [REVISION] | slow | consensus | named NAME" ;;
esac

ignored=default
if [ "$1" = quick ]; then
    ignored=$(ignored_tests)
    # Tests change replicas' clocks with it.
    need libfaketime ls /usr/lib/*/faketime/libfaketimeMT.so.1
    if [ -n "$missing" ] && [ "$(id -u)" != 0 ]; then
        skip "the tests of wrong clocks" "they need libfaketime: sudo apt-get install libfaketime"
        filter="($filter) and not (binary(cluster) and test(/^clocks::/))"
    else
        install_missing test
    fi
    cargo test --workspace --doc
fi

# Tests sync files. Without this they would wait for the gigabytes that the compiler has just written.
# shellcheck disable=SC2086
cargo nextest run $selection --no-run
sync --file-system "${CARGO_TARGET_DIR:-target}"

# shellcheck disable=SC2086
exec cargo nextest run $selection --test-threads "$slots" --run-ignored "$ignored" --filterset "$filter"
