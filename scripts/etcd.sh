#!/usr/bin/env bash
# Prints the path of the reference etcd or one of its tools: etcd.sh DIRECTORY [etcd|etcdctl|etcdutl]
#
# A program of the pinned version in PATH is used as it is. Otherwise Debian 13's packages, which also run on Debian 12,
# are unpacked below DIRECTORY. Nothing is installed, so no service starts.
set -euo pipefail
# shellcheck source=scripts/packages.sh
. "$(dirname "$0")/packages.sh"

VERSION=3.5.16
program=${2:-etcd}
directory=$(realpath -m "$1/etcd-$VERSION")

has_pinned_version() {
    case $program in
    etcd) "$1" --version ;;
    *) "$1" version ;;
    esac 2>/dev/null | grep -i "^$program version: $VERSION\$" >/dev/null
}

unpack() {
    local work=$directory/download
    local keyring=/usr/share/keyrings/debian-archive-keyring.gpg
    local advice="put $program $VERSION in PATH"
    if ! command -v apt-get >/dev/null || [ ! -e $keyring ]; then
        fail "cannot download Debian's etcd without apt-get and debian-archive-keyring; $advice"
    fi
    rm -rf "$work"
    mkdir -p "$work/lists/partial"
    echo "deb [signed-by=$keyring] http://deb.debian.org/debian trixie main" >"$work/sources.list"
    local apt=(apt-get -q -o "Dir::Etc::SourceList=$work/sources.list" -o Dir::Etc::SourceParts=-
        -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work" -o "APT::Sandbox::User=$(id -un)")
    (cd "$work" && "${apt[@]}" update && "${apt[@]}" download etcd-server etcd-client) >&2 ||
        fail "could not download Debian 13's etcd; $advice"
    for package in "$work"/*.deb; do dpkg-deb -x "$package" "$work/root"; done
    has_pinned_version "$work/root/usr/bin/$program" || fail "Debian 13's $program is not version $VERSION, or does not run here; $advice"
    mv "$work/root/usr/bin" "$directory/bin"
    rm -rf "$work"
}

if found=$(command -v "$program") && has_pinned_version "$found"; then
    echo "$found"
else
    once "$directory/bin" unpack
    echo "$directory/bin/$program"
fi
