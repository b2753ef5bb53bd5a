# Fetches programs from conda-forge. Source it after packages.sh.

# conda_programs PACKAGE=VERSION...: sets PROGRAMS to a folder with the packages' programs. It is kept below
# ~/.cache/quorate/conda.
conda_programs() {
    local wanted=("$@") folder
    folder=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/conda/$(printf '%s\n' "$@" | paste -sd-)
    PROGRAMS=$folder/programs
    once "$PROGRAMS" fetch_programs
}

# fetch_programs: fetches what conda_programs wants.
fetch_programs() {
    create_environment "$folder/new" "${wanted[@]}"
    # The rename shows that it is complete.
    mv "$folder/new/bin" "$PROGRAMS"
    rm -rf "$folder/new"
}

# conda_prefix PACKAGE=VERSION: sets PREFIX to a whole environment, for a program that needs its other files.
conda_prefix() {
    local wanted=$1
    PREFIX=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/conda/$1/prefix
    once "$PREFIX.complete" fetch_prefix
}

# fetch_prefix: fetches what conda_prefix wants. An environment cannot be moved, so a file shows that it is complete.
fetch_prefix() {
    create_environment "$PREFIX" "$wanted"
    touch "$PREFIX.complete"
}

# create_environment DIRECTORY PACKAGE=VERSION...
create_environment() {
    local directory=$1 packages=$1.packages
    shift
    command -v micromamba >/dev/null ||
        fail "there is no micromamba, which fetches $*; install it: https://mamba.readthedocs.io"
    printf 'fetching %s from conda-forge (once)\n' "$*"
    rm -rf "$directory" "$packages"
    MAMBA_ROOT_PREFIX=$packages CONDA_PKGS_DIRS=$packages \
        micromamba create -q -y -p "$directory" --override-channels -c conda-forge "$@" ||
        fail "could not fetch $* from conda-forge; see the errors above"
    rm -rf "$packages"
}
