"""Type-checks the workspace for Apple silicon on Linux. No C code is compiled, and nothing is linked."""

import os
import platform
import subprocess

from findings import Findings, run
from needs import ROOT, TARGET

FOLDER = TARGET / "macos"
# A version for which conda-forge has both the compiler and the standard library of that target.
RUST = "1.96.0"
# Build scripts ask a C compiler for its family, and then only need its output files to exist.
CLANG = """#!/bin/sh
for word; do
    if [ "$previous" = -o ]; then : > "$word"; fi
    case $word in
        '-?') exit 1 ;;  # Only Microsoft's compiler accepts this.
        -E | --version) echo '"clang"'; echo clang >&2 ;;
    esac
    previous=$word
done
"""


def install_tools() -> None:
    (FOLDER / "MacOSX.sdk").mkdir(parents=True, exist_ok=True)
    (FOLDER / "clang").write_text(CLANG)
    (FOLDER / "clang").chmod(0o755)
    if not any((FOLDER / "rust/conda-meta").glob(f"rust-{RUST}-*")):
        names = ("rust", "rust-std-aarch64-apple-darwin", f"rust-std-{platform.machine()}-unknown-linux-gnu")
        create = ["micromamba", "create", "--quiet", "--yes", "--no-deps", "--channel=conda-forge"]
        subprocess.run([*create, f"--prefix={FOLDER / 'rust'}", *(f"{name}={RUST}" for name in names)], check=True)


def check() -> Findings:
    install_tools()
    settings = {
        "PATH": f"{FOLDER / 'rust/bin'}{os.pathsep}{os.environ['PATH']}",
        "CC_aarch64_apple_darwin": FOLDER / "clang",
        "AR_aarch64_apple_darwin": "ar",
        "SDKROOT": FOLDER / "MacOSX.sdk",
        "MACOSX_DEPLOYMENT_TARGET": "11.0",
        "CARGO_INCREMENTAL": "0",
        "CARGO_TARGET_DIR": FOLDER / "target",
    }
    cargo = "cargo check --locked --keep-going --workspace --all-targets --target=aarch64-apple-darwin"
    yield from run("env", *(f"{name}={value}" for name, value in settings.items()), *cargo.split(), folder=ROOT)
