#!/bin/sh
# The rustc wrapper of pgo.sh. Cargo uses it for the workspace's crates only, so dependencies are not compiled again.
# Their generic code, which includes most of openraft, tonic and tokio, is still compiled here.
set -eu

case ${CARGO_PKG_NAME:-} in
# The training does not run these, so the profile would have them optimized for size.
"" | quorate-binlog | quorate-datanode | quorate-index | quorate-ingest | quorate-objects)
    # The instrumented binary only runs the training, so save the time to optimize them.
    [ "$PGO_STAGE" = use ] || exec "$@" -Copt-level=0 -Cdebuginfo=0
    exec "$@"
    ;;
esac
[ "${CARGO_CRATE_NAME:-}" != build_script_build ] || exec "$@"

# Counters that are mapped into a file cannot hold value profiles. Both stages must agree on that.
case $PGO_STAGE in
generate) exec "$@" -Cllvm-args=-disable-vp -Cprofile-generate -Cllvm-args=-runtime-counter-relocation -Cdebuginfo=0 ;;
# Functions that inline code of the crates above differ between the stages. They get no profile, and need no warning.
use) exec "$@" -Cllvm-args=-disable-vp -Cprofile-use="$PGO_PROFILE" -Cllvm-args=-no-pgo-warn-mismatch ;;
esac
