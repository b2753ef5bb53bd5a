#!/usr/bin/env bash
# Checks the dependencies with cargo-deny, by .config/deny.toml: deny.sh [OPTION]... [CHECK]..., as for `cargo deny check`.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/packages.sh
. scripts/packages.sh
# shellcheck source=scripts/conda.sh
. scripts/conda.sh
conda_programs cargo-deny=0.19.0
exec "$PROGRAMS/cargo-deny" --locked --workspace check --config .config/deny.toml --hide-inclusion-graph "$@"
