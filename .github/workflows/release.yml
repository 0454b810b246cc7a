---
name: Release

"on":
  push:
    tags: ["v*"]

permissions:
  contents: write

jobs:
  release:
    # Its C library is older than Debian 12's, so the binary runs there.
    runs-on: ubuntu-22.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install
      - run: .ci/licenses
      - run: config/linux/release --tag "$GITHUB_REF_NAME"
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." target/artifacts/*
        env:
          GH_TOKEN: ${{ github.token }}
