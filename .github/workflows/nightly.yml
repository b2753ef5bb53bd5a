# Runs what CI leaves out for time, with new seeds every night.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        target: [test-nightly, jepsen-selftest PROFILE=release]
    runs-on: ubuntu-latest
    timeout-minutes: 360
    container:
      image: rust:1.95-bookworm
      # The fault tests need FUSE, loop devices and network namespaces.
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v5
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: rustup component add clippy rustfmt
      # A rerun keeps its number, and so its seeds.
      - run: make ${{ matrix.target }} "FROM=$((GITHUB_RUN_NUMBER * 1000))"
