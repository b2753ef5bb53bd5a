#!/bin/sh
# Tests the store alone: openraft's own suite, models, a crash at every step, damage to every file, the example in its
# README, and its documentation.
set -eu
cd "$(dirname "$0")/.."
. scripts/packages.sh
. scripts/skips.sh

step() { printf '\n== %s\n' "$*"; }

step "tests"
ignored=$(ignored_tests)
cargo nextest run -p quorate-raft-store --no-fail-fast --run-ignored "$ignored"
step "the example in its README"
cargo test -p quorate-raft-store --doc
step "documentation"
RUSTDOCFLAGS="-D warnings" cargo doc -p quorate-raft-store --no-deps
