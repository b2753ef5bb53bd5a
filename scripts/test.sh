#!/bin/sh
# Runs the tests of the workspace: test.sh quick|slow|consensus. Every test is either quick or slow; consensus is the
# part of slow that CI runs.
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
case ${1:-} in
quick) filter="not ($slow)" ;;
slow) filter=$slow ;;
consensus) filter='binary(simulation) and test(/^regressions::|^the_same_seed_gives_the_same_trace$/)' ;;
*) fail "usage: test.sh quick|slow|consensus" ;;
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
fi

# Tests sync files. Without this they would wait for the gigabytes that the compiler has just written.
cargo nextest run --workspace --no-run
sync --file-system "${CARGO_TARGET_DIR:-target}"

# Tests of clusters mostly wait, so one more than there are cores keeps them busy.
exec cargo nextest run --workspace --test-threads "${NEXTEST_TEST_THREADS:-$(($(nproc) + 1))}" \
    --run-ignored "$ignored" --filterset "$filter"
