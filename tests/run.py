"""Runs the lints and all tests that this machine can run, and lists those that it cannot."""

import argparse
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import needs
from builds import cargo, tests_of_crate, use_programs
from needs import PYTHON, ROOT, TARGET
from phases import Phases

# Parts of the names of the unit tests that need a GPU, and of the end-to-end tests that train nothing.
GPU_TESTS = ["gpu::", "tests::gpu"]
QUICK_TESTS = ["documents::", "fuzz_targets::", "help::", "workspace::", "--skip=documents::examples"]
# A test is among the targets, because the tests' dependencies add features to those of the programs.
PROGRAMS = cargo("build", "--bins", "--test=end_to_end")
BUILD = cargo("build", "--bins", "--tests", "--examples")
MISHAPS = ["env", f"PYTHONPATH={ROOT / 'tests'}", str(PYTHON / "python"), "-m", "mishaps"]
# python/tests/test_mishaps.py says what these seeds must draw.
MISHAP_SEEDS, MISHAP_SECONDS = (84522, 834), 10
MODES = {
    "quick": "only the lints and the fast tests",
    "unit": "the unit tests of the crate in the following folder, built incrementally, with `cargo test`'s arguments",
    "rust": "`cargo test` with the following arguments",
    "python": "pytest with the following arguments",
    "mishaps": "real nodes under the random mishaps of the following seeds",
    "run": "the following command, with the test build's programs on the PATH",
}


def cargo_test(targets: str, *filters: str) -> list[str]:
    return cargo("test", "--no-fail-fast", *targets.split(), "--", *filters)


def install_python_packages(phases: Phases, is_quick: bool) -> bool:
    requirements = ROOT / "python/requirements-test.txt"
    packages = ["--constraint", requirements, "ruff"] if is_quick else ["--requirement", requirements]
    subprocess.run([sys.executable, "-m", "venv", PYTHON.parent], check=True)
    # Most of PyTorch's modules are never imported, so they are not compiled in advance.
    pip = [PYTHON / "python", "-m", "pip", "install", "--quiet", "--no-compile"]
    return phases.run("Python packages", [*pip, *packages], in_background=True)


def lint(phases: Phases, name: str, command: list[str]) -> bool:
    if needs.succeeds("cargo", name, "--version"):
        return phases.run(f"cargo {name}", command)
    phases.skip(f"cargo {name}", "it is not installed (rustup component add clippy rustfmt)")
    return True


def lint_and_build(phases: Phases, has_python: bool, is_quick: bool) -> bool:
    with ThreadPoolExecutor() as pool:
        # PyTorch is a large download, so it arrives while Rust is compiled.
        installing = pool.submit(lambda: has_python and install_python_packages(phases, is_quick))
        if lint(phases, "fmt", ["cargo", "fmt", "--all", "--check"]) and phases.run("build", BUILD):
            lint(phases, "clippy", [sys.executable, str(ROOT / "tests/warnings_of.py"), *BUILD])
    if installing.result():
        phases.run("ruff format", [PYTHON / "ruff", "format", "--check"])
        phases.run("ruff check", [PYTHON / "ruff", "check"])
    return not phases.has_failed


def unit_tests(phases: Phases) -> None:
    command = cargo_test("--lib --bins --test power_cut", *(f"--skip={name}" for name in GPU_TESTS))
    phases.run("unit tests", [*needs.user_namespace(), *command])


def gpu_tests(phases: Phases) -> None:
    if '"backend"' not in subprocess.run(["driftless", "devices", "--json"], capture_output=True, text=True).stdout:
        phases.skip("the GPU tests", "there is no GPU and no software renderer (apt-get install mesa-vulkan-drivers)")
        return
    phases.run("GPU unit tests", cargo_test("--lib", *GPU_TESTS))
    # A software renderer needs all the CPU time that it can get.
    phases.run("GPU sessions", cargo_test("--test end_to_end", "devices::", "--test-threads=1"))


def computing_tests(phases: Phases, has_python: bool) -> None:
    """Real processes wait much of the time. These tests get the cores then, and never at their expense."""
    idle = ["chrt", "--idle", "0"] if needs.succeeds("chrt", "--idle", "0", "true") else ["nice", "-n", "19"]
    simulations = cargo_test("--test mutants --test worlds --test outside", "--test-threads=4")
    phases.run("simulations and models", [*idle, *simulations], in_background=True)
    phases.run("API examples", [*idle, *cargo_test("--doc")], in_background=True)
    if has_python:
        phases.run("mypy", [*idle, PYTHON / "mypy"], in_background=True)


def mishap_tests(phases: Phases) -> None:
    if problem := needs.python_problem() or needs.hosts_problem():
        phases.skip("real nodes under mishaps", problem)
    else:
        seeds = ",".join(map(str, MISHAP_SEEDS))
        phases.run("mishaps", [*MISHAPS, seeds, f"--seconds={MISHAP_SECONDS}"], in_background=True)


def all_tests(phases: Phases, has_python: bool) -> None:
    with ThreadPoolExecutor() as pool:
        computing = pool.submit(computing_tests, phases, has_python)
        unit_tests(phases)
        gpu_tests(phases)
        pytest = [PYTHON / "pytest", "-m", "not long", "-rfEs"]
        python = pool.submit(lambda: has_python and phases.run("Python tests", pytest, in_background=True))
        mishaps = pool.submit(mishap_tests, phases)
        end_to_end = cargo_test("--test end_to_end", "--skip=devices::", "--test-threads=3")
        phases.run("end-to-end tests", [*needs.user_namespace(), *end_to_end])
    computing.result()
    python.result()
    mishaps.result()


def run_alone(mode: str, words: list[str]) -> int:
    """Runs one command on the build that all tests use, and returns its exit code."""
    if mode in ("python", "mishaps") and not install_python_packages(Phases(), is_quick=False):
        return 1
    commands = {
        "rust": [*needs.user_namespace(), *cargo("test", *words)],
        "python": [str(PYTHON / "pytest"), "-m", "not long", *words],
        "mishaps": [*MISHAPS, *words],
        "run": words,
    }
    return subprocess.call(PROGRAMS) or subprocess.call(commands[mode])


def main() -> None:
    parser = argparse.ArgumentParser(prog="./test", description=__doc__, epilog="`./test long` runs what takes hours.")
    parser.add_argument("mode", nargs="?", choices=MODES, help="; ".join(map(": ".join, MODES.items())))
    # The other words bypass the parser, which would drop a `--` among them.
    mode, words = parser.parse_args(sys.argv[1:2]).mode, sys.argv[2:]
    is_quick, phases = mode == "quick", Phases()
    if is_quick and words:
        parser.error("quick takes no arguments")
    if mode == "run" and not words:
        parser.error("run needs a command, such as `driftless --help`")
    manifests = [*ROOT.glob("*/Cargo.toml"), *ROOT.glob("crates/*/Cargo.toml")]
    crates = sorted({str(manifest.parent.relative_to(ROOT)) for manifest in manifests} - {"fuzz"})
    if mode == "unit" and not (words and words[0].rstrip("/") in crates):
        parser.error(f"unit needs the folder of a crate: {', '.join(crates)}")

    needs.require_compilers()
    if needs.IS_LINUX:
        needs.provide_packages()
    else:
        phases.skip("power cuts, full disks, pipes, the service and desktops", "these tests are for Linux")
    if problem := needs.python_problem():
        print(f"test: Python's lints and tests will be skipped, because {problem}", flush=True)
        phases.skip("ruff, mypy and the Python package's tests", problem)

    use_programs(TARGET / "debug")
    if mode == "unit":
        sys.exit(subprocess.call([*needs.user_namespace(), *tests_of_crate(*words)]))
    if mode and not is_quick:
        sys.exit(run_alone(mode, words))
    if not lint_and_build(phases, not problem, is_quick):
        phases.skip("all tests", "an earlier phase failed")
    elif is_quick:
        unit_tests(phases)
        phases.run("documents and layers", cargo_test("--test end_to_end", *QUICK_TESTS))
    else:
        all_tests(phases, not problem)
    sys.exit(0 if phases.summarize(skips_fail=needs.IS_CI) else 1)


if __name__ == "__main__":
    # Ctrl-C reaches the running commands too. The default action keeps other threads from starting further ones.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    main()
