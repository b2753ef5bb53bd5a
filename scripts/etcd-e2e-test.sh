#!/usr/bin/env bash
# Runs the end-to-end tests of etcd 3.5.16, unchanged, with SERVER as their etcd: etcd-e2e-test.sh DIRECTORY SERVER [REGEX]
#
# Go builds them below DIRECTORY. tests/etcd/e2e-skipped.txt lists those that are not run, unless REGEX selects them.
set -euo pipefail
scripts=$(realpath "$(dirname "$0")")
# shellcheck source=scripts/packages.sh
. "$scripts/packages.sh"

VERSION=v3.5.16
suite=$(realpath -m "$1/etcd-e2e-$VERSION")
server=$(realpath "$2")

build() {
    command -v go >/dev/null || fail "building etcd's tests needs Go; install it"
    local work=$suite/module
    rm -rf "$work" "$suite/source"
    mkdir -p "$work"
    (
        cd "$work" && go mod init suite && go get go.etcd.io/etcd/{,tests/}v3@$VERSION &&
            cp -r --no-preserve=mode "$(go list -m -f '{{.Dir}}' go.etcd.io/etcd/v3)" "$suite/source" &&
            cp -r --no-preserve=mode "$(go list -m -f '{{.Dir}}' go.etcd.io/etcd/tests/v3)" "$suite/source/tests" &&
            CGO_ENABLED=0 go test -mod=mod -c -vet=off -o e2e.test go.etcd.io/etcd/tests/v3/e2e
    ) >&2 || fail "could not build the tests of etcd $VERSION"
    mv "$work/e2e.test" "$suite"
    rm -rf "$work"
}

# The tests use fixed ports, and do not stop their servers when they fail, so each has its own namespaces.
run_test() {
    local log=$suite/logs/$1.log temporary result=FAIL
    temporary=$(mktemp -d)
    cd "$suite/source/tests/e2e"
    # shellcheck disable=SC2016
    env -i PATH="$PATH" HOME="$temporary" TMPDIR="$temporary" "$scripts/isolated.sh" --pid --fork --kill-child --mount-proc \
        sh -c 'ip link set lo up && timeout -s KILL 150 "$@"' sh \
        "$suite/e2e.test" -bin-dir "$suite/bin" -test.v -test.timeout 120s -test.run "^$1\$" </dev/null >"$log" 2>&1 &&
        grep -aq "^--- PASS: $1 " "$log" && result=ok
    rm -rf "$temporary"
    echo "$result $1"
}

need iproute2 command -v ip
need curl command -v curl
install_missing etcd-e2e-test
once "$suite/e2e.test" build
rm -rf "${suite:?}/bin" "$suite/logs"
mkdir "$suite/bin" "$suite/logs"
ln -s "$server" "$suite/bin/etcd"
for tool in etcdctl etcdutl; do
    ln -s "$("$scripts/etcd.sh" "$1" $tool)" "$suite/bin/$tool"
done

all=$(cd "$suite/source/tests/e2e" && "$suite/e2e.test" -bin-dir "$suite/bin" -test.list '^Test' | grep '^Test')
if [ $# -gt 2 ]; then
    names=$(grep -E -- "$3" <<<"$all") || fail "no test matches $3"
else
    names=$(grep -vxEf <(grep '^Test' "$scripts/../tests/etcd/e2e-skipped.txt") <<<"$all")
fi
export -f run_test
export suite scripts
# shellcheck disable=SC2016
xargs -n 1 -P "$(nproc)" bash -c 'run_test "$0"' <<<"$names" | tee "$suite/logs/results"
passed=$(grep -c '^ok ' "$suite/logs/results" || true)
echo "$passed of $(wc -l <<<"$names") tests pass; their logs are in $suite/logs"
[ "$passed" -eq "$(wc -l <<<"$names")" ]
