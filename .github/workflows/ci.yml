# Runs .ci/run on Linux and the README's commands on macOS for every change, and the release tier nightly and for a tag.
# The nightly run also draws new seeds of random operations.
# A tag such as v0.1.0 also builds a release and uploads its files to a draft on the Releases page.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 165
    # .ci/run installs Debian packages, and its tests need root, loop devices and network namespaces.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --shm-size 2g --volume /dev:/dev
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/setup-java@v5
        with: { distribution: temurin, java-version: 25 }
      - run: apt-get update -q && apt-get install -q -y maven
      # Without prebuilt tools, xtask would compile them.
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest@0.9.132,cargo-deny@0.19.0,mdbook@0.5.2
      - uses: actions/cache@v5
        with:
          path: |
            ~/.cache/skylark
            /usr/local/cargo/registry
          key: linux-1.100-${{ github.event_name == 'schedule' || github.ref_type == 'tag' }}-${{ hashFiles('**/Cargo.toml', '**/Cargo.lock') }}
      # The checkout belongs to the runner's user, and git refuses to read it as root otherwise.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run ${{ (github.event_name == 'schedule' || github.ref_type == 'tag') && '--release' || '' }}
      - run: cargo xtask audit
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: test-logs
          path: target/xtask/*.log

  operations:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.100-bookworm
      options: --init
    steps:
      # The test builds the previous release from the history.
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest@0.9.132
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-java@v5
        with: { distribution: temurin, java-version: 25 }
      - run: apt-get update -q && apt-get install -q -y maven
      - run: rustup target add wasm32-unknown-unknown
      - run: cargo xtask soak random_operations --minutes 60
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: operations-logs
          path: /tmp/skylark-*/*.log

  macos:
    runs-on: macos-15
    timeout-minutes: 60
    env:
      RUSTUP_TOOLCHAIN: "1.100"
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      # Brokers delete or refuse messages on a nearly full disk, and the runner's tools fill most of its disk.
      - name: Put the stores on an empty volume
        run: |
          hdiutil create -size 20g -type SPARSE -fs APFS -volname stores -attach "$RUNNER_TEMP/stores"
          echo TMPDIR=/Volumes/stores >> "$GITHUB_ENV"
      - name: cargo xtask play
        run: node .ci/play.mjs
      - run: cargo xtask test
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: macos-test-logs
          path: target/xtask/*.log

  dist:
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - name: Check that the tag matches the version
        run: |
          version=$(cargo pkgid --package skylark | sed 's/.*[#@]//')
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "the tag is $GITHUB_REF_NAME, but Cargo.toml has version $version" >&2
            exit 1
          fi
      - name: Install the cross-compilation tools
        run: |
          rustup target add x86_64-unknown-linux-musl aarch64-unknown-linux-musl aarch64-apple-darwin
          apt-get update -q
          apt-get install -q -y musl-tools gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user-static
      - run: cargo xtask dist
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: target/dist
          if-no-files-found: error

  release:
    needs: [test, dist]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: dist
      - run: gh release create "$GITHUB_REF_NAME" dist/* --draft --verify-tag --title "Skylark ${GITHUB_REF_NAME#v}" --notes "See CHANGELOG.md."
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
