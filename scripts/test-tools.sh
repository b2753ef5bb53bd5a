#!/usr/bin/env bash
# Checks for the tools that only tests and lints need, and installs curl and the test runner.
set -eu
# shellcheck source=scripts/packages.sh
. "$(dirname "$0")/packages.sh"
# shellcheck source=scripts/conda.sh
. "$(dirname "$0")/conda.sh"
nextest=0.9.132

need curl command -v curl
install_missing setup
cargo fmt --version >/dev/null 2>&1 ||
    fail "rustfmt is missing; install it with: rustup component add rustfmt"
cargo clippy --version >/dev/null 2>&1 ||
    fail "clippy is missing; install it with: rustup component add clippy"
if cargo nextest --version >/dev/null 2>&1; then
    exit 0
elif command -v micromamba >/dev/null; then
    conda_programs "cargo-nextest=$nextest"
    install -D "$PROGRAMS/cargo-nextest" "${CARGO_HOME:-$HOME/.cargo}/bin/cargo-nextest"
else
    echo "setup: installing cargo-nextest, the test runner (some minutes, once)"
    # It runs in / and with another target directory, so that this project's flags do not apply.
    (cd / && env -u CARGO_TARGET_DIR cargo install --locked "cargo-nextest@$nextest") ||
        fail "cargo-nextest could not be installed; see https://nexte.st for other ways, then run make setup again"
fi
