# Tests each change. The release workflow also calls this one.
name: test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions: {}

concurrency:
  group: test-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  linux:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # `cargo xtask api` reads the manual of the last release from its commit.
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          python-version: |
            3.10
            3.x
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - run: cargo install --locked cargo-nextest@0.9.143
      - run: bash .ci/run
      - run: cargo xtask test --longest

  macos:
    runs-on: macos-15
    timeout-minutes: 120
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: 'cargo xtask test raft log_suite::'
      - run: 'cargo xtask test raft snapshot_files::'
      - run: 'cargo xtask test raft backup_files::'
      - run: 'cargo xtask test raft format_compat::'
      - run: cargo xtask test python
