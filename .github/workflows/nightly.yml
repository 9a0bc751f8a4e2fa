name: Nightly

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:
    inputs:
      seeds:
        description: The seeds to repeat, as FROM..TO. Leave it empty for new seeds.

permissions:
  contents: read

jobs:
  models:
    runs-on: ubuntu-latest
    container:
      image: rust:1.100-bookworm
      options: --init
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
      - uses: Swatinem/rust-cache@v2
      - run: bash .ci/install-packages base
      - run: bash .ci/run-models "$SEEDS"
        env:
          SEEDS: ${{ inputs.seeds }}
