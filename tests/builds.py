"""The builds that the checks use: one for all tests, and an optimized one."""

import os
from pathlib import Path

from needs import ROOT

# The whole workspace is always selected, so that libraries keep their features and are built once.
WORKSPACE = ["--workspace", "--features", "driftless-sim/mutants"]
OPTIMIZED = ("protocol", "compute", "sim")
TEST_BUILD = [*WORKSPACE, *(f"--config=profile.dev.package.driftless-{name}.codegen-units=1" for name in OPTIMIZED)]
# The unit tests of one crate need speed only in the kernels of `compute`.
QUICK_TO_COMPILE = [f"--config=profile.dev.package.driftless-{name}.opt-level=1" for name in ("protocol", "sim")]
RELEASE_BUILD = ["cargo", "build", "--locked", "--release", "--workspace"]


def use_programs(*folders: Path) -> None:
    """Lets this process's children find the programs there, and keeps them from building their own."""
    os.environ.update(PATH=os.pathsep.join([*map(str, folders), os.environ["PATH"]]), DRIFTLESS_IS_BUILT="1")
    # No check may open a port on this machine's real router.
    os.environ["DRIFTLESS_NO_UPNP"] = "1"
    # Many container images set this, and then every Python process would compile PyTorch's modules again.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)


def cargo(verb: str, *words: str) -> list[str]:
    """A command of cargo on the test build. Any other settings would compile the largest crates again."""
    settings = ["CARGO_INCREMENTAL=0", f"RUSTC_WORKSPACE_WRAPPER={ROOT / 'tests/rustc-wrapper'}"]
    return ["env", *settings, "cargo", verb, *TEST_BUILD, *words]


def tests_of_crate(folder: str, *words: str) -> list[str]:
    """Builds the unit tests of one crate incrementally, with only the crates that it depends on, and runs them."""
    return ["cargo", "test", f"--manifest-path={ROOT / folder / 'Cargo.toml'}", *QUICK_TO_COMPILE, "--lib", *words]
