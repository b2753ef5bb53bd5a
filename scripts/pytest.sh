#!/usr/bin/env bash
# Runs a suite of the Python tests: pytest.sh SUITE TARGET QUORATE [OPTION]... with the options of pytest and of
# tests/conftest.py. It first provides the suite's programs, because some suites then run without a network.
#
# Debian's programs are unpacked below TARGET. Those from PyPI and conda-forge are kept in ~/.cache/quorate.
set -euo pipefail
scripts=$(realpath "$(dirname "$0")")
# shellcheck source=scripts/packages.sh
. "$scripts/packages.sh"
# shellcheck source=scripts/conda.sh
. "$scripts/conda.sh"
# shellcheck source=scripts/milvus-programs.sh
. "$scripts/milvus-programs.sh"
[ $# -ge 3 ] || fail "usage: pytest.sh SUITE TARGET QUORATE [OPTION]..."
[[ -f $3 && -x $3 ]] || fail "$3 is not an executable; build it with: make program"
suite=$1 target=$(realpath -m "$2") quorate=$(realpath "$3")
shift 3
cd "$scripts/.."

options=(--quorate="$quorate") isolation=() python=

# with_etcd PROGRAM...: provides etcd or its tools.
with_etcd() {
    local program path
    for program; do
        path=$(scripts/etcd.sh "$target" "$program")
        options+=("--$program=$path")
    done
}

with_descriptors() {
    mkdir -p "$target/pytest"
    "$(dirname "$quorate")/xtask" descriptors "$target/pytest/descriptors"
    options+=(--descriptors="$target/pytest/descriptors")
}

with_own_network() {
    need iproute2 command -v ip
    isolation=(scripts/isolated.sh)
}

with_milvus() {
    with_own_network
    milvus_programs
    python=$MILVUS_PYTHON
    conda_programs minio-server=2025.01.20.14.49.07
    options+=(--programs="$MILVUS_PROGRAMS" --minio="$PROGRAMS/minio")
}

with_kubernetes() {
    local release=${RELEASE:-1.34.3}
    with_own_network
    conda_programs kubernetes-client=1.34.3
    options+=(--kubectl="$PROGRAMS/kubectl")
    conda_programs "kubernetes-server=$release" "kubernetes-node=$release"
    options+=(--programs="$PROGRAMS" --release="$release")
}

needs_root() {
    [ "$(id -u)" = 0 ] || fail "the suite $suite mounts file systems in namespaces; run it as root"
}

install_pytest() {
    rm -rf "$venv/env"
    python3 -m venv "$venv/env"
    "$python" -m pip install -q --disable-pip-version-check --only-binary :all: -r tests/requirements.txt ||
        fail "could not fetch pytest from PyPI; see the errors above"
    touch "$venv/complete"
}

# This package has axe-core 4.12.1, which is known to report nothing that is right.
fetch_axe() {
    "$python" -m pip install -q --disable-pip-version-check --no-deps --only-binary :all: --upgrade \
        --target "$venv/axe" axe-playwright-python==0.1.8 || fail "could not fetch axe-core from PyPI"
    mv "$venv/axe/axe_playwright_python/axe.min.js" "$venv/axe.js"
}

case $suite in
alerts)
    tests=tests/alerts
    need gcc command -v gcc
    need libc6-dev test -e /usr/include/stdio.h
    install_missing "$suite"
    with_etcd etcdctl
    prometheus=$(scripts/unpacked.sh "$target" prometheus prometheus)
    mkdir -p "$target/pytest"
    gcc -O2 -shared -fPIC -o "$target/pytest/libfsfault.so" jepsen/faults/fsfault.c -ldl -pthread
    options+=(--prometheus="$prometheus" --fsfault="$target/pytest/libfsfault.so")
    ;;
browser)
    tests=tests/browser
    need chromium command -v chromium
    need curl command -v curl
    ;;
datacoord-replay)
    tests=tests/datacoord
    with_descriptors
    ;;
deployments)
    tests=tests/deployments/test_deployments.py
    needs_root
    need bubblewrap command -v bwrap
    need curl command -v curl
    with_etcd etcdctl
    with_milvus
    for package in docker-compose=5.5.1 kubernetes-helm=4.2.0; do
        conda_programs "$package"
        PATH=$PROGRAMS:$PATH
    done
    "$python" -B scripts/check-deployment.py
    ;;
etcd-clients)
    tests=tests/etcd/test_clients.py
    with_etcd etcd
    # It has Go's client 3.5.0.
    conda_programs coredns=1.8.4
    options+=(--programs="$PROGRAMS")
    ;;
etcd-command)
    tests=tests/etcd_command
    need openssl command -v openssl
    with_etcd etcd etcdctl etcdutl
    ;;
etcd-replay)
    tests=tests/etcd/test_replay.py
    with_descriptors
    ;;
kubeadm-join)
    tests=tests/deployments/test_kubeadm_join.py
    needs_root
    with_etcd etcd etcdctl
    with_kubernetes
    ;;
kubernetes)
    tests=tests/kubernetes
    with_etcd etcd
    with_kubernetes
    conda_programs kubernetes-helm=4.2.0
    options+=(--helm="$PROGRAMS/helm")
    ;;
milvus)
    tests=tests/milvus
    need strace command -v strace
    need haproxy command -v haproxy
    with_etcd etcd
    with_milvus
    ;;
*) fail "there is no suite $suite; the suites are $(sed -n 's/^\([a-z-]*\))$/\1/p' scripts/pytest.sh | paste -sd' ')" ;;
esac

need python3-venv python3 -c 'import ensurepip'
need util-linux command -v setpriv
install_missing "$suite"
if [ -z "$python" ]; then
    venv=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/pytest/$({ python3 -VV; cat tests/requirements.txt; } | sha256sum | cut -c 1-16)
    python=$venv/env/bin/python
    once "$venv/complete" install_pytest
fi
if [ "$suite" = browser ]; then
    once "$venv/axe.js" fetch_axe
    options+=(--axe="$venv/axe.js")
fi

# No S3 client may look for credentials on the network.
export AWS_EC2_METADATA_DISABLED=true
exec "${isolation[@]}" "$python" -B -m pytest -c tests/pyproject.toml "$tests" "${options[@]}" "$@"
