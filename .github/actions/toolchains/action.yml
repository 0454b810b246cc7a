---
name: Toolchains
description: Installs the toolchains that the scripts in .ci expect.
runs:
  using: composite
  steps:
    - run: rustup toolchain install
      shell: bash
    - uses: actions/setup-go@v6
      with:
        go-version: stable
        cache: false
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: "17"
    - uses: actions/setup-node@v6
      with:
        node-version: "20"
    - uses: hashicorp/setup-terraform@v4
      with:
        terraform_wrapper: false
