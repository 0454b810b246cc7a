---
name: Release

"on":
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        # Their C library is older than Debian 12's, so the binary runs there.
        runner: [ubuntu-22.04, ubuntu-22.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install
      - run: .ci/licenses
        if: runner.arch == 'X64'
      - run: config/linux/release --tag "$GITHUB_REF_NAME"
      - name: Run records through the packaged binary
        run: |
          tar -xzf target/artifacts/*-linux-"$(dpkg --print-architecture)".tar.gz -C "$RUNNER_TEMP" --strip-components 1
          "$RUNNER_TEMP/bin/strandline" dev -- "$RUNNER_TEMP/bin/strandline" demo
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: |
            target/artifacts/*
            !target/artifacts/SHA256SUMS

  release:
    needs: build
    runs-on: ubuntu-22.04
    timeout-minutes: 20
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - run: sha256sum strandline* >SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag --notes "See CHANGELOG.md." ./*
        env:
          GH_TOKEN: ${{ github.token }}
