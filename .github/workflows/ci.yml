---
name: CI

"on":
  push:
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          # The linters compare with release 0.1.1.
          fetch-depth: 0
      - uses: ./.github/actions/toolchains
      - uses: actions/cache@v5
        with:
          path: ~/.cache/strandline
          key: check-${{ hashFiles('**/Cargo.toml', 'Cargo.lock', 'rust-toolchain.toml', '.ci/**') }}
          restore-keys: check-
      - run: .ci/run

  advisories:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
      - run: rustup toolchain install
      - run: .ci/advisories

  plan:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      matrix: ${{ steps.table.outputs.matrix }}
    steps:
      - uses: actions/checkout@v6
      - id: table
        run: |
          matrix=$(tests/suites/query matrix)
          echo "matrix=$matrix" >>"$GITHUB_OUTPUT"

  full:
    needs: plan
    name: ${{ matrix.suites }}
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ matrix.timeout }}
    strategy:
      fail-fast: false
      matrix: ${{ fromJSON(needs.plan.outputs.matrix) }}
    steps:
      - uses: actions/checkout@v6
        with:
          # The suites upgrade and semver build earlier releases.
          fetch-depth: 0
      - uses: ./.github/actions/toolchains
      - uses: mamba-org/setup-micromamba@v3
      # No cache is restored: the suites install the newest clients every night.
      - run: |
          git config --global --add safe.directory "$PWD"
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/full ${{ matrix.suites }}
