# Builds, tests and packages the programs on all three systems.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  package:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, macos-15, windows-2025]
    runs-on: ${{ matrix.os }}
    defaults:
      run:
        shell: bash
    steps:
      # Tests compare files byte for byte.
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v4
      - run: rustup toolchain install
      - if: runner.os == 'Linux'
        name: Run all tests
        run: |
          sudo apt-get update && sudo apt-get install -y mesa-vulkan-drivers
          ./test
      # Most other tests need Linux's signals and network namespaces.
      - if: runner.os != 'Linux'
        name: Test the protocol's digests and the network
        run: cargo test --locked -p driftless-protocol -p driftless-network --lib
      - run: cargo build --locked --release -p driftless -p driftless-bootstrap
      - name: Train with four processes, and verify their folders
        run: |
          target/release/driftless demo --tokens 100k --dir demo
          target/release/driftless verify demo/peer-0 --replay
      - name: Package
        run: |
          suffix=${{ runner.os == 'Windows' && '.exe' || '' }}
          mkdir package
          cp "target/release/driftless$suffix" "target/release/driftless-bootstrap$suffix" README.md LICENSE-* package
          tar -czf "driftless-$RUNNER_OS-$RUNNER_ARCH.tar.gz" -C package .
      - uses: actions/upload-artifact@v4
        with:
          name: driftless-${{ runner.os }}-${{ runner.arch }}
          path: driftless-*.tar.gz
