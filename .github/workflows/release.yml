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
        # Their C library is newer than Debian 12's, so config/linux/package builds the binary in Debian 12's container.
        # That script rejects a binary that needs more than glibc 2.36.
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
      # For the SBOM and the licence report.
      - run: rustup toolchain install
      - run: .ci/licenses
        if: runner.arch == 'X64'
      - run: config/linux/release --tag "$GITHUB_REF_NAME"
      - name: Run records through the packaged binary
        run: |
          tar -xzf target/artifacts/*-linux-"$(dpkg --print-architecture)".tar.gz -C "$RUNNER_TEMP" --strip-components 1
          "$RUNNER_TEMP/bin/strandline" dev -- "$RUNNER_TEMP/bin/strandline" demo
      - name: Run records through the image, which has Debian 12's C library
        run: docker run --rm --pull never "strandline:${GITHUB_REF_NAME#v}" dev -- strandline demo
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.runner }}
          if-no-files-found: error
          path: |
            target/artifacts/*
            !target/artifacts/SHA256SUMS

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v6
      - uses: actions/download-artifact@v7
        with:
          path: target/artifacts
          merge-multiple: true
      - run: config/linux/publish target/artifacts
        env:
          GH_TOKEN: ${{ github.token }}
