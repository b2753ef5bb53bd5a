# Fetches Milvus and pymilvus from PyPI once, into ~/.cache/quorate/milvus. Source it after scripts/packages.sh, in the root of the checkout.
# shellcheck shell=bash

# The release that Quorate can be the DataCoord of, and whose responses tests/milvus has recorded.
MILVUS_RELEASE=2.3.5

# milvus_programs: sets MILVUS_PYTHON to a Python that has pymilvus, and MILVUS_PROGRAMS to the directory with Milvus and its libraries.
milvus_programs() {
    local key
    [ "$(uname -sm)" = "Linux x86_64" ] || fail "PyPI has Milvus for x86-64 Linux only, and this is $(uname -sm)"
    need python3-venv python3 -c 'import ensurepip'
    install_missing Milvus

    key=$({ python3 -VV; echo "$MILVUS_RELEASE"; cat tests/requirements.txt tests/milvus/requirements.txt; } | sha256sum | cut -c 1-16)
    milvus_cache=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/milvus/$key
    MILVUS_PYTHON=$milvus_cache/python/bin/python
    MILVUS_PROGRAMS=$milvus_cache/programs
    once "$MILVUS_PROGRAMS" fetch_milvus
}

fetch_milvus() {
    local install=("$MILVUS_PYTHON" -m pip install -q --disable-pip-version-check)
    printf 'fetching Milvus %s (a minute, once)\n' "$MILVUS_RELEASE"
    rm -rf "$milvus_cache/python" "$milvus_cache/new"
    python3 -m venv "$milvus_cache/python"
    { "${install[@]}" --only-binary :all: -r tests/requirements.txt -r tests/milvus/requirements.txt &&
        "${install[@]}" --no-deps "milvus==$MILVUS_RELEASE" "pymilvus==$MILVUS_RELEASE"; } ||
        fail "could not fetch Milvus from PyPI; see the errors above, and try again when PyPI can be reached"
    "$MILVUS_PYTHON" -c 'import sys, milvus; milvus._initialize_data_files(sys.argv[1])' "$milvus_cache/new"
    # The directory appears only when it is complete.
    mv "$milvus_cache/new/bin" "$MILVUS_PROGRAMS"
}
