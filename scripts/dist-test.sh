#!/usr/bin/env bash
# Installs the packages of `make dist` on a bare Debian in a folder, and uses them there: dist-test.sh FOLDER, as root.
# MIRROR and SUITE choose the Debian. Leaves nothing behind.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/packages.sh
. scripts/packages.sh
[ "$(id -u)" = 0 ] || fail "only root can install a system into a folder"
need debootstrap command -v debootstrap
need iproute2 command -v ip
need lintian command -v lintian
need systemd command -v systemd-analyze
install_missing dist-test

package=$(realpath "$1"/*.deb)
archive=$(realpath "$1"/quorate-[0-9]*.tar.gz)
lab=$(realpath "$1"/quorate-lab-*.tar.gz)
root=$(mktemp -d "${TMPDIR:-/tmp}/quorate-dist-test.XXXXXX")
finish() {
    umount "$root/proc" 2>/dev/null || true
    rm -rf --one-file-system "$root"
}
trap finish EXIT
chmod 755 "$root"
step() { printf '%4d s  %s\n' $SECONDS "$*"; }
inside() { chroot "$root" env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive "$@"; }
# Runs a command as an unprivileged user, outside any checkout.
as_user() { inside setpriv --reuid nobody --regid nogroup --clear-groups sh -c "cd /tmp && $*"; }
# Runs a command, and shows its output only if it fails.
quietly() { "$@" >"$root/log" 2>&1 || { cat "$root/log" >&2 && fail "$*"; }; }

(cd "$1" && sha256sum --check --quiet SHA256SUMS) || fail "the checksums are wrong"
step "the checksums are right"

# The suppressed tag is about Debian's requests for new packages.
lintian --fail-on error,warning --suppress-tags initial-upload-closes-no-bugs "$package" 2>/dev/null ||
    fail "lintian finds mistakes"
step "lintian finds nothing serious"

quietly debootstrap --variant=minbase "${SUITE:-bookworm}" "$root" "${MIRROR:-http://deb.debian.org/debian}"
mount -t proc proc "$root/proc"
cp "$package" "$root/tmp/quorate.deb"
tar --extract --file "$archive" --directory "$root/opt"
scripts/check-portable.sh "$root"/opt/quorate-*/usr/bin/quorate || fail "the binary does not run on all supported systems"
as_user "/opt/quorate-*/usr/bin/quorate demo" | tail -n 3
step "the demo passed from the tar file, before any package was installed"

quietly inside apt-get install -y /tmp/quorate.deb
step "installed on a bare system"

while IFS=: read -r page link; do
    target=${link#](}
    [ -e "$(dirname "$page")/$target" ] || fail "${page#"$root"} links to $target, which is not in the package"
done < <(grep -rEo --include='*.md' '\]\([^)#]+' "$root/usr/share/doc/quorate" | grep -v '://')
step "the manual's links work"

[ "$(inside stat -c %U:%a /var/lib/quorate)" = quorate:750 ] || fail "/var/lib/quorate is not the user's own"
# A bare system has no systemd, so this machine's reads the units, with the binary's path as seen from here.
scripts/verify-units.sh "$root/usr/lib/systemd/system" "$root/usr/bin/quorate"
step "systemd accepts the units"

# The replica gets its own network, because its ports may be in use on this machine.
if unshare --net chroot "$root" setpriv --reuid quorate --regid quorate --init-groups \
    /usr/bin/quorate server --config /etc/quorate/quorate-1.yaml 2>"$root/log"; then
    fail "a replica starts with the configuration as it is shipped"
fi
grep -q '^error: .*quorate.objectStore.url' "$root/log" || fail "it does not say what is missing: $(tail -n 1 "$root/log")"
step "not configured: $(grep '^error: ' "$root/log" | cut -c 1-200)"

as_user quorate demo | tail -n 10
step "the demo passed"

quietly as_user quorate-jepsen scenario /usr/share/quorate/jepsen/scenarios/kill-leader.yaml
step "a fault scenario passed without root"

if as_user quorate bench store 2>"$root/log"; then
    fail "quorate bench runs without quorate-lab"
fi
grep -q '^error: .*quorate-lab-' "$root/log" || fail "it does not say where that is: $(tail -n 1 "$root/log")"
tar --extract --file "$lab" --directory "$root/usr/bin" --strip-components 1 --wildcards '*/quorate-lab'
as_user quorate bench store --seconds 1 --outstanding 16 >"$root/log"
step "quorate bench runs once quorate-lab is unpacked beside it"

quietly inside apt-get install -y etcd-client curl
scripts/manual-test.sh "$root"

touch "$root/var/lib/quorate/metadata"
inside apt-get purge -y quorate >"$root/log" 2>&1
grep -q 'quorate: /var/lib/quorate stays' "$root/log" || fail "purging does not say what stays"
[ -e "$root/var/lib/quorate/metadata" ] || fail "purging deleted metadata"
[ ! -e "$root/usr/bin/quorate" ] || fail "purging left the binary"
step "purged, without the metadata"

as_user "/opt/quorate-*/usr/bin/quorate --version" >/dev/null
quietly inside sh -c '/opt/quorate-*/install.sh'
as_user quorate --version
step "the tar file runs where it lies, and can be installed"
