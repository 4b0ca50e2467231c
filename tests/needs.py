"""Finds out what this machine lacks for ./test, before anything is built."""

import glob
import os
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
PYTHON = TARGET / "python/bin"
# The UPnP daemon is only unpacked, since installing it would start it on the machine's real network.
UPNP = TARGET / "miniupnpd"
IS_LINUX = sys.platform == "linux"
IS_CI = os.environ.get("CI", "").lower() not in ("", "0", "false")
MIN_PYTHON = (3, 11)

REQUIRED = {
    "cargo": "install Rust from https://rustup.rs",
    "cc": "install a C compiler, for example with apt-get install gcc, or xcode-select --install",
    "bash": "install it with your system's package manager",
}


def succeeds(*command: str) -> bool:
    return bool(shutil.which(command[0])) and subprocess.run(command, capture_output=True).returncode == 0


def require_compilers() -> None:
    if missing := [f"test: {name} is needed: {remedy}" for name, remedy in REQUIRED.items() if not shutil.which(name)]:
        sys.exit("\n".join(missing))


def python_problem() -> str:
    """Why the packages of python/requirements-test.txt cannot be installed, or nothing if they can."""
    if sys.version_info < MIN_PYTHON:
        return "python3 must be version 3.11 or later"
    if not succeeds(sys.executable, "-m", "ensurepip", "--version"):
        return "Python cannot create a virtual environment (apt-get install python3-venv)"
    return ""


def user_namespace() -> list[str]:
    """The prefix with which an ordinary user's command may create test hosts and mount disks, if there is one."""
    prefix = ["unshare", "--user", "--map-root-user", "--mount"]
    return prefix if os.geteuid() != 0 and succeeds(*prefix, "unshare", "--net", "true") else []


def missing_packages() -> list[str]:
    """Debian's names for what the tests of the GPU engine and of test hosts need."""
    has_vulkan = glob.glob("/usr/share/vulkan/icd.d/lvp_icd*") or glob.glob("/dev/dri/renderD*")
    programs = {"ip": "iproute2", "nft": "nftables", "miniupnpd": "miniupnpd-nftables"}
    missing = [package for program, package in programs.items() if not shutil.which(program)]
    return missing if has_vulkan else [*missing, "mesa-vulkan-drivers", "libvulkan1"]


def provide_packages() -> None:
    """Installs the missing packages as root, and names those that are still missing."""
    # An ordinary user's path lacks the folders of the network tools.
    os.environ["PATH"] = os.pathsep.join([os.environ["PATH"], "/usr/sbin", "/sbin", str(UPNP / "usr/sbin")])
    if (missing := missing_packages()) and os.geteuid() == 0 and shutil.which("apt-get"):
        print(f"test: some tests need {' '.join(missing)}", flush=True)
        if IS_CI or not sys.stdin.isatty() or input("Install them? [y/N] ").lower().startswith("y"):
            install(missing)
    if missing := missing_packages():
        print(f"test: some tests will be skipped without Debian's {' '.join(missing)}", flush=True)


def install(packages: list[str]) -> None:
    """A failure is not fatal, since the tests that need a package are then listed as skipped."""
    environment = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
    tools = [package for package in packages if package != "miniupnpd-nftables"]
    subprocess.run(["apt-get", "update", "-qq"])
    subprocess.run(["apt-get", "install", "-qqy", "--no-install-recommends", *tools], env=environment)
    if tools != packages:
        UPNP.mkdir(parents=True, exist_ok=True)
        subprocess.run("apt-get download -qq miniupnpd-nftables && dpkg-deb -x *.deb .", shell=True, cwd=UPNP)
