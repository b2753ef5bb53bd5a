# Tests every change. On a tag vVERSION, it also publishes the files of `make dist` and the images.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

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
    if: github.ref_type == 'tag'
    needs: test
    # The oldest supported system, so that the binary runs on all.
    runs-on: ubuntu-22.04
    timeout-minutes: 240
    permissions:
      contents: write
      packages: write
    env:
      RUSTUP_TOOLCHAIN: "1.95"
    steps:
      - uses: actions/checkout@v5
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Check the tag
        run: |
          grep -E "^## ${GITHUB_REF_NAME#v} \([0-9-]{10}\)$" CHANGELOG.md
          grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: rustup toolchain install --profile minimal --component llvm-tools "$RUSTUP_TOOLCHAIN"
      - name: Build and test the packages
        run: |
          sudo apt-get update && sudo apt-get install -y debian-archive-keyring
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" make dist-test "BUILD_COMMIT=${GITHUB_SHA::8}"
          sudo chown -R "$USER" . "$HOME"
      - name: Publish the images
        env:
          TOKEN: ${{ github.token }}
        run: |
          version=${GITHUB_REF_NAME#v} image=ghcr.io/${GITHUB_REPOSITORY,,}
          build() {
              docker build --file cluster/compose/Dockerfile --build-arg ORIGIN=dist --build-arg "BUILD_COMMIT=$GITHUB_SHA" \
                  --build-arg "SOURCE_URL=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" "$@" .
          }
          build --tag "$image:$version"
          # kubeadm chooses etcd's flags by the start of the tag.
          build --tag "$image/etcd:3.5.16-$version" --target etcd
          docker run --rm "$image:$version" demo
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          docker push "$image:$version"
          docker push "$image/etcd:3.5.16-$version"
      - name: Publish the files
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          awk -v own="## ${GITHUB_REF_NAME#v} " '/^## / { inside = index($0, own) == 1; next } inside' CHANGELOG.md >notes.txt
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file notes.txt dist/*
