---
# A GitHub Actions workflow that gives a Go program a broker. Copy the file to .github/workflows/, and set the repository
# variables STRANDLINE_URL and STRANDLINE_COMMIT to Strandline's Git address and the commit to build.
name: Test

"on": [push, pull_request]

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - id: strandline
        uses: actions/cache@v5
        with:
          path: ~/.cargo/bin/strandline
          key: strandline-${{ runner.os }}-${{ runner.arch }}-${{ vars.STRANDLINE_COMMIT }}
      - if: steps.strandline.outputs.cache-hit != 'true'
        run: cargo install --locked --git "$URL" --rev "$COMMIT" strandline-cli
        env:
          URL: ${{ vars.STRANDLINE_URL }}
          COMMIT: ${{ vars.STRANDLINE_COMMIT }}
      # Put your test command after the two dashes.
      - run: strandline dev --topic orders:3 -- go run .
