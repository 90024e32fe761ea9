# Installs the tools that need root, and calls `.ci/run`, which defines all checks on Linux.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    # The image has rustup, Python, g++, Chrome and chromedriver.
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ (github.event_name == 'push' || github.event_name == 'pull_request') && 90 || 360 }}
    env:
      TIER: ${{ (github.event_name == 'push' || github.event_name == 'pull_request') && 'gate' || 'full' }}
    steps:
      - uses: actions/checkout@v6
        with:
          # The full tier builds the earlier releases.
          fetch-depth: 0
          persist-credentials: false

      - uses: ./.github/actions/rust

      # The tests start their own servers, so the policy file keeps the packages from starting any.
      # `prometheus` provides promtool.
      - name: Install servers and tools
        run: |
          printf '#!/bin/sh\nexit 101\n' | sudo install /dev/stdin /usr/sbin/policy-rc.d
          sudo apt-get update -q
          sudo apt-get install -y -q --no-install-recommends dnsmasq-base libprotobuf-dev \
            nats-server pgbouncer postgresql prometheus protobuf-compiler python3-venv wrk

      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none

      - run: .ci/run "$TIER"

      - if: github.ref_type == 'tag'
        run: .ci/run docs book package
      - if: github.ref_type == 'tag'
        uses: actions/upload-pages-artifact@v4
        with:
          path: target/book

  # This step of the full tier builds nothing, so it also runs for each change.
  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/run dependencies

  # What a new user runs. `.ci/run` needs Linux.
  readme:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, macos-15, windows-2025]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 90
    env:
      CARGO_INCREMENTAL: 0
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - run: |
          [ "$RUNNER_OS" != macOS ] || ulimit -n 4096
          cargo run --profile demo -p greenroom-cluster-example --example cluster -- --headless
          cargo test --no-fail-fast
          cargo run -p greenroom-cli -- new ../shop
          cargo test --manifest-path ../shop/Cargo.toml
