name: CI

on:
  push:
    branches: [main]
  pull_request:
  # The release workflow runs these jobs too.
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  stage:
    name: ${{ matrix.stage }}
    runs-on: ubuntu-latest
    # The gate installs Debian packages, and needs root to do so. Some tests create namespaces and mounts.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    # Each step has its own limit in .ci/. These stages have many long steps.
    timeout-minutes: ${{ contains(fromJSON('["compatibility", "upgrade", "comparison", "platforms", "python"]'), matrix.stage) && 330 || 120 }}
    strategy:
      fail-fast: false
      matrix:
        stage: [lint, test demo, long, mutations, coverage, clients, adapters, laravel 12, laravel 13, laravel debian, rails, pgmq, api, chaos, bystanders, failures, tenants, embedded, package, python, rust, upgrade, compatibility, comparison, release, bench, platforms, postgres 14, postgres 16, postgres 17, postgres 18]
    steps:
      - uses: actions/checkout@v7
        with:
          # Tests build the previous release, and Cargo cannot install from a shallow clone.
          fetch-depth: 0
      - name: Trust the checkout, and add the linters
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
      # Debian's Node.js is older than the package requires.
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.stage }}
      # The runner is a temporary Ubuntu machine, which by default denies plain users the namespaces of .ci/emulate-arm.
      - if: matrix.stage == 'platforms'
        run: echo 0 >/proc/sys/kernel/apparmor_restrict_unprivileged_userns
      - run: bash .ci/run ${{ matrix.stage }}

  # The stage rails tests Debian's Rails, without Solid Queue. This job takes the gems from RubyGems.
  rails:
    name: Rails ${{ matrix.rails }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        include:
          - { rails: "7.2", ruby: "3.3" }
          - { rails: "8.1", ruby: "3.4" }
    steps:
      - uses: actions/checkout@v7
      - uses: dtolnay/rust-toolchain@1.100
      - uses: Swatinem/rust-cache@v2
      - uses: ruby/setup-ruby@v1
        with:
          ruby-version: ${{ matrix.ruby }}
      - run: sudo apt-get update && sudo apt-get install --yes libpq-dev pgbouncer postgresql
      - name: Install the gems
        run: |
          gem install --no-document --conservative rails --version '~> ${{ matrix.rails }}.0'
          gem install --no-document --conservative fugit good_job job-iteration pg puma sidekiq solid_queue
      - run: cargo build --locked -p vtq-cli
      - run: clients/rails/test/run target/debug/vtq 'installation direct pooled peers'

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
      - uses: actions/checkout@v7
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: dtolnay/rust-toolchain@1.100
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: Swatinem/rust-cache@v2
      - run: bash .ci/run citus

  macos:
    runs-on: macos-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
      - uses: dtolnay/rust-toolchain@1.100
      - run: brew install postgresql@17
      - uses: Swatinem/rust-cache@v2
      - name: Run the core tests
        run: |
          VTQ_PG_BIN=$(brew --prefix postgresql@17)/bin cargo test --locked --features all-tests --test it -- \
            sql::promises::{dead_letter,fail,fence,read,send}:: worker::{job,outcomes,shutdown}::

  # A release replaces the Dockerfile's compile stage, so only this job builds it.
  dockerfile:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    services:
      postgres:
        image: postgres:18
        env:
          POSTGRES_PASSWORD: postgres
        ports: ["5432:5432"]
        options: --health-cmd "pg_isready --host 127.0.0.1" --health-interval 2s --health-retries 30
    env:
      DATABASE_URL: postgres://postgres:postgres@127.0.0.1:5432/postgres
    steps:
      - uses: actions/checkout@v7
      - run: docker build --tag vtq .
      - run: docker run --rm --network host --env DATABASE_URL vtq demo --yes

  audit:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          arguments: --exclude vtq-sqlx-tests
          command: check advisories licenses sources
