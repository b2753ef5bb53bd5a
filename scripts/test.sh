#!/bin/sh
# Runs the tests of the workspace: test.sh quick|slow. Every test is in exactly one of the two sets.
set -eu
cd "$(dirname "$0")/.."

# shellcheck source=scripts/packages.sh
. scripts/packages.sh
# Tests change replicas' clocks with it.
need libfaketime ls /usr/lib/*/faketime/libfaketimeMT.so.1
install_missing test

# What takes more than a minute alone. `make sim` and `make soak` cover the same ground in CI.
slow='(binary(simulation) and not test(/^event_times::|after_a_weekend/))
    or test(/^malformed_requests::/) or test(a_third_data_node_gets_a_hundred)
    or test(every_variant_of_every_mistake)'
case ${1:-} in
quick) filter="not ($slow)" ;;
slow) filter=$slow ;;
*) fail "usage: test.sh quick|slow" ;;
esac

# Tests sync files. Without this they would wait for the gigabytes that the compiler has just written.
cargo nextest run --workspace --no-run
sync --file-system "${CARGO_TARGET_DIR:-target}"

# Tests of clusters mostly wait, so one more than there are cores keeps them busy.
exec cargo nextest run --workspace --test-threads "${NEXTEST_TEST_THREADS:-$(($(nproc) + 1))}" --filterset "$filter"
