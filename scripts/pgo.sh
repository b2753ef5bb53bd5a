#!/usr/bin/env bash
# Builds quorate with profile-guided optimization: pgo.sh TARGET. The result is TARGET/pgo/quorate, beside copies of
# quorate-jepsen and quorate-lab. Those must be in TARGET/release: the benchmarks are the training load, and their
# dependencies are reused.
set -euo pipefail
target=$(realpath "$1")
cd "$(dirname "$0")/.."
# shellcheck source=scripts/packages.sh
. scripts/packages.sh
pgo=$target/pgo
profile=$pgo/quorate.profdata
llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
advice="run \`rustup component add llvm-tools\`, install micromamba, or build without the profile: PGO=0"

fetch() {
    printf 'pgo: fetching llvm-profdata %s from conda-forge (once)\n' "$llvm"
    rm -rf "$prefix/env"
    MAMBA_ROOT_PREFIX=$prefix/packages CONDA_PKGS_DIRS=$prefix/packages \
        micromamba create -q -y -p "$prefix/env" --override-channels -c conda-forge "llvm-tools=$llvm" ||
        fail "could not fetch llvm-profdata $llvm; $advice"
    rm -rf "$prefix/packages"
    touch "$prefix/complete"
}

# Prints the path of an llvm-profdata of rustc's LLVM version: the profile format changes between versions.
find_profdata() {
    if realpath -qe "$(rustc --print target-libdir)/../bin/llvm-profdata" || command -v "llvm-profdata-$llvm"; then
        return
    fi
    command -v micromamba >/dev/null || fail "llvm-profdata $llvm is missing; $advice"
    prefix=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/llvm-$llvm
    once "$prefix/complete" fetch >&2 && echo "$prefix/env/bin/llvm-profdata"
}

# build STAGE: builds quorate in a target directory of that stage, because cargo does not see the wrapper's flags.
build() {
    local stage=$pgo/$1
    if [ ! -d "$stage" ]; then
        rm -rf "$stage.new"
        mkdir -p "$stage.new"
        cp -a --reflink=auto "$target/release" "$stage.new/"
        mv "$stage.new" "$stage"
    fi
    CARGO_TARGET_DIR=$stage RUSTC_WORKSPACE_WRAPPER=$PWD/scripts/pgo-rustc.sh PGO_STAGE=$1 PGO_PROFILE=$profile \
        scripts/release.sh --bin quorate
}

# bench NAME OPTION...: runs a benchmark on the instrumented binary, which is expected to miss the goals.
bench() {
    local raw=$pgo/raw/$1
    echo "pgo: training with bench $*"
    mkdir -p "$raw"
    # %c maps the counters into the file, so that they survive the SIGKILL that ends a benchmark's replicas.
    # A replica's watchdog has no environment, so it writes an unused profile into the working directory.
    (cd "$pgo/raw" && LLVM_PROFILE_FILE=$raw/%c%p.profraw "$pgo/generate/release/quorate-lab" bench "$@" -o json) \
        >"$raw.json" 2>"$raw.log" || true
    python3 -m json.tool "$raw.json" >/dev/null 2>&1 || fail "bench $1 ended without a report; see $raw.log"
}

# Code that no benchmark runs is optimized for size, so this includes snapshots, restarts and the DataCoord's loops.
train() {
    local etcd
    etcd=$(scripts/etcd.sh "$target")
    rm -rf "$pgo/raw"
    cp "$target/release/quorate-lab" "$pgo/generate/release/"
    bench etcd --etcd "$etcd" --rounds 1 --seconds 2
    bench api --seconds 1
    bench capacity --collections 100 --channels 1000 --nodes 100 --segments 20000 --seconds 10
    bench milvus --segments 10000 --rounds 1
    bench scale --segments 10000
    "$profdata" merge --output "$profile.new" "$pgo"/raw/*/*.profraw
    mv "$profile.new" "$profile"
    rm -rf "$pgo/raw"
}

profdata=$(find_profdata)
build generate
[ "$profile" -nt "$pgo/generate/release/quorate" ] || train
build use
cp --remove-destination "$pgo/use/release/quorate" "$target"/release/quorate-{jepsen,lab} "$pgo/"
