name: ci
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # make compat builds the last release from the history
      - uses: actions/setup-go@v7
        with:
          go-version-file: go.mod
      - run: bash .ci/run
