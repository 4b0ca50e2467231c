# Checks the dependencies against the RustSec database, every week and before a release. deny.toml has the exceptions.
name: advisories

on:
  schedule:
    - cron: "17 5 * * 1"
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install
      - run: cargo install --locked cargo-deny
      - run: cargo deny check advisories
