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
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        stage: [lint, test, clients, pgmq, api, chaos, package, upgrade, bench, postgres 14, postgres 16, postgres 17, postgres 18]
    steps:
      - uses: actions/checkout@v4
      - name: Trust the checkout, and add the linters
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
      - uses: mamba-org/setup-micromamba@v2
        if: startsWith(matrix.stage, 'postgres') || matrix.stage == 'package' || matrix.stage == 'lint'
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.stage }}
      - run: bash .ci/run ${{ matrix.stage }}
