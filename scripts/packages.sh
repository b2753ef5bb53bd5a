# Installs the Debian packages that a script needs. Source it, call `need` for each package, then `install_missing`.

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}

missing=""
# need PACKAGE CHECK...: notes the package as missing if the check fails.
need() {
    package=$1
    shift
    "$@" >/dev/null 2>&1 || missing="$missing $package"
}

# once FILE FUNCTION: calls the function to make the file, unless it exists. The file must appear only when complete.
once() {
    [ ! -e "$1" ] || return 0
    mkdir -p "$(dirname "$1")"
    # Another checkout may be making it: wait, and check again.
    (
        flock 9
        [ -e "$1" ] || "$2"
    ) 9>"$(dirname "$1")/lock"
}

# need_fault_kit TARGET: needs all that compiles and runs the fault kit in jepsen/faults, for this target of make.
need_fault_kit() {
    [ "$(id -u)" = 0 ] || fail "this breaks disks and networks and needs root; run it as root: sudo make $1"
    [ -c /dev/fuse ] || fail "there is no /dev/fuse here; power is lost on a FUSE file system"
    need gcc command -v gcc
    need libc6-dev test -e /usr/include/stdio.h
    need pkg-config command -v pkg-config
    need fuse3 command -v fusermount3
    need libfuse3-dev pkg-config --exists fuse3
    need e2fsprogs command -v mkfs.ext4
    need mount command -v mount
}

# install_missing NAME: installs the missing packages, or fails and says how to install them.
install_missing() {
    [ -n "$missing" ] || return 0
    command -v apt-get >/dev/null 2>&1 ||
        fail "these are missing (names of Debian packages; install what your system has for them):$missing"
    [ "$(id -u)" = 0 ] ||
        fail "these packages are missing; install them with: sudo apt-get install$missing"
    printf '%s: installing%s\n' "$1" "$missing"
    export DEBIAN_FRONTEND=noninteractive
    # shellcheck disable=SC2086
    { apt-get update -q && apt-get install -q -y --no-install-recommends $missing; } ||
        fail "apt-get could not install:$missing; install them by hand and try again"
    missing=""
}
