---
name: Toolchains
description: Installs the toolchains that the scripts in .ci expect.
runs:
  using: composite
  steps:
    - run: rustup toolchain install
      shell: bash
    - uses: actions/setup-go@v5
      with:
        go-version: stable
        cache: false
    - uses: actions/setup-java@v4
      with:
        distribution: temurin
        java-version: "17"
    - uses: actions/setup-node@v4
      with:
        node-version: "20"
    - uses: hashicorp/setup-terraform@v3
      with:
        terraform_wrapper: false
