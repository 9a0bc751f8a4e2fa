name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  stage:
    name: ${{ matrix.stage }}
    runs-on: ubuntu-latest
    # The gate installs Debian packages, and needs root to do so. Some tests create namespaces and mounts.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    timeout-minutes: 100
    strategy:
      fail-fast: false
      matrix:
        stage: [lint, test demo, long, mutations, clients, pgmq, api, chaos, package, python, rust, upgrade, compatibility, comparison, release, bench, postgres 14, postgres 16, postgres 17, postgres 18]
    steps:
      - uses: actions/checkout@v4
      - name: Trust the checkout, and add the linters
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
      # Debian's Node.js is older than the package requires.
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
        if: startsWith(matrix.stage, 'postgres') || matrix.stage == 'package' || matrix.stage == 'lint' || matrix.stage == 'python' || matrix.stage == 'chaos'
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.stage }}
      - run: bash .ci/run ${{ matrix.stage }}

  citus:
    runs-on: ubuntu-latest
    # The drill starts its own servers. The image's health check expects one that is not running.
    container:
      image: citusdata/citus:13.2.0-pg15
      options: --init --no-healthcheck
    timeout-minutes: 45
    steps:
      - name: Install what the actions need
        run: apt-get update && apt-get install --yes --no-install-recommends build-essential ca-certificates curl git
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: dtolnay/rust-toolchain@1.95.0
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: Swatinem/rust-cache@v2
      - run: bash .ci/run citus

  oldest-rust:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install 1.88 --profile minimal
      - run: cargo +1.88 check --locked -p vtq-cli

  macos:
    runs-on: macos-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - run: brew install postgresql@17
      - uses: Swatinem/rust-cache@v2
      - name: Run the core tests
        run: |
          VTQ_PG_BIN=$(brew --prefix postgresql@17)/bin cargo test --locked --test it -- --include-ignored \
            sql::promises::{dead_letter,fail,fence,read,send}:: worker::{job,outcomes,shutdown}::

  audit:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          arguments: --exclude vtq-sqlx-tests
          command: check advisories licenses sources
