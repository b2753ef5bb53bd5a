# Tests every change. Started by hand, it also builds and tests a release for amd64 and arm64. Only on a tag vVERSION
# does it publish that: the files of `make dist`, and the images.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 150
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
      - run: make deny
      - run: .ci/run

  release:
    if: github.ref_type == 'tag' || github.event_name == 'workflow_dispatch'
    needs: test
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 360
    container:
      # `make dist-test` fails if the binary needs newer libraries than the oldest supported system has.
      image: rust:1.95-bookworm
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v5
      - name: Check the tag
        if: github.ref_type == 'tag'
        run: |
          grep -E "^## ${GITHUB_REF_NAME#v} \([0-9-]{10}\)$" CHANGELOG.md
          grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: rustup component add llvm-tools
      - name: Build and test the packages
        run: |
          git config --global --add safe.directory "$PWD"
          make dist-test "BUILD_COMMIT=${GITHUB_SHA::8}"
      - uses: actions/upload-artifact@v5
        with:
          name: dist-${{ runner.arch }}
          path: dist/quorate*
          if-no-files-found: error

  images:
    needs: release
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v6
        with:
          name: dist-${{ runner.arch }}
          path: dist
      - name: Build and try the images
        run: |
          architecture=$(dpkg --print-architecture)
          for target in quorate etcd; do
            docker build --file cluster/compose/Dockerfile --build-arg ORIGIN=dist --build-arg "BUILD_COMMIT=$GITHUB_SHA" \
              --build-arg "SOURCE_URL=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" --target "$target" --tag "$target:$architecture" .
          done
          docker run --rm "quorate:$architecture" demo
          docker run --rm "etcd:$architecture" sh -ec 'etcd --version; etcdctl version'
          docker save --output "images-$architecture.tar" {quorate,etcd}:"$architecture"
      - uses: actions/upload-artifact@v5
        with:
          name: images-${{ runner.arch }}
          path: images-*.tar

  publish:
    if: github.ref_type == 'tag' && github.event_name == 'push'
    needs: images
    runs-on: ubuntu-latest
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v5
      # One at a time, because both have the chart and the list of licenses.
      - uses: actions/download-artifact@v6
        with:
          name: dist-ARM64
          path: dist
      - uses: actions/download-artifact@v6
        with:
          name: dist-X64
          path: dist
      - uses: actions/download-artifact@v6
        with:
          pattern: images-*
          merge-multiple: true
      - name: Publish the images
        run: |
          version=${GITHUB_REF_NAME#v} image=ghcr.io/${GITHUB_REPOSITORY,,}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for file in images-*.tar; do docker load --input "$file"; done
          push() {
            for architecture in amd64 arm64; do
              docker tag "$1:$architecture" "$2-$architecture"
              docker push "$2-$architecture"
            done
            docker buildx imagetools create --tag "$2" "$2"-{amd64,arm64}
          }
          push quorate "$image:$version"
          # kubeadm chooses etcd's flags by the start of the tag.
          push etcd "$image/etcd:3.5.16-$version"
      - name: Publish the files
        run: |
          (cd dist && sha256sum quorate* >SHA256SUMS)
          awk -v own="## ${GITHUB_REF_NAME#v} " '/^## / { inside = index($0, own) == 1; next } inside' CHANGELOG.md >notes.txt
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file notes.txt dist/*
