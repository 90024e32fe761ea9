# Installs the tools that need root, and calls `.ci/run`, which defines all checks.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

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
          persist-credentials: false

      # The expected compile errors depend on the compiler's version.
      - name: Install Rust
        run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
          rustup default "$version"

      # The tests start their own servers, so the policy file keeps the packages from starting any.
      # `prometheus` provides promtool.
      - name: Install servers and tools
        run: |
          printf '#!/bin/sh\nexit 101\n' | sudo install /dev/stdin /usr/sbin/policy-rc.d
          sudo apt-get update -q
          sudo apt-get install -y -q --no-install-recommends dnsmasq-base libprotobuf-dev \
            nats-server pgbouncer postgresql prometheus protobuf-compiler python3-venv

      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none

      - run: .ci/run "$TIER"
