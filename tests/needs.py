"""Finds out what this machine lacks for ./test, before anything is built."""

import glob
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
PYTHON = TARGET / "python/bin"
# The packages of these servers are only unpacked, since installing them would start them on the machine's real network.
SERVERS = {"miniupnpd": "miniupnpd-nftables", "turnserver": "coturn"}
UNPACKED = TARGET / "servers"
TOOLS = {"ip": "iproute2", "nft": "nftables", "conntrack": "conntrack"}
# The software renderer, and the headers and the loader with which stand_in_gpu.c presents it as a real GPU.
VULKAN = {"/usr/share/vulkan/icd.d/lvp_icd*": "mesa-vulkan-drivers", "/usr/include/vulkan/vulkan.h": "libvulkan-dev"}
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


def is_usable(program: str) -> bool:
    """An unpacked program lacks its libraries if the target folder was restored on another machine."""
    path = shutil.which(program)
    if path and Path(path).is_relative_to(UNPACKED):
        return "not found" not in subprocess.run(["ldd", path], capture_output=True, text=True).stdout
    return path is not None


def use_network_tools() -> None:
    """Adds the unpacked servers to the path, and the folders of the network tools, which an ordinary user's lacks."""
    folders = [os.environ["PATH"], "/usr/sbin", "/sbin", UNPACKED / "usr/sbin", UNPACKED / "usr/bin"]
    os.environ["PATH"] = os.pathsep.join(map(str, folders))


def hosts_problem() -> str:
    """Why there can be no test hosts with routers and delayed links, or nothing if there can."""
    if not succeeds(*user_namespace(), "unshare", "--net", "--pid", "--fork", "--mount-proc", "true"):
        return "test hosts need Linux, and root or user namespaces"
    if missing := [package for program, package in (TOOLS | SERVERS).items() if not is_usable(program)]:
        return f"test hosts need Debian's {' '.join(missing)}"
    return "" if os.access("/dev/net/tun", os.W_OK) else "delayed links need /dev/net/tun (modprobe tun)"


def missing_packages() -> list[str]:
    """Debian's names for what the tests of the GPU engine and of test hosts need."""
    missing = [package for program, package in (TOOLS | SERVERS).items() if not is_usable(program)]
    return missing + [package for pattern, package in VULKAN.items() if not glob.glob(pattern)]


def provide_packages() -> None:
    """Installs the missing packages as root, and names those that are still missing."""
    use_network_tools()
    if (missing := missing_packages()) and os.geteuid() == 0 and shutil.which("apt-get"):
        print(f"test: some tests need {' '.join(missing)}", flush=True)
        if IS_CI or not sys.stdin.isatty() or input("Install them? [y/N] ").lower().startswith("y"):
            install(missing)
    if missing := missing_packages():
        print(f"test: some tests will be skipped without Debian's {' '.join(missing)}", flush=True)


def install(packages: list[str]) -> None:
    """A failure is not fatal, since the tests that need a package are then listed as skipped."""
    environment = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
    servers = [package for package in packages if package in SERVERS.values()]
    subprocess.run(["apt-get", "update", "-qq"])
    libraries = [library for server in servers for library in unpack(server)]
    tools = [package for package in packages if package not in servers]
    needed = ", ".join(tools + libraries)
    subprocess.run(["apt-get", "satisfy", "-qqy", "--no-install-recommends", needed], env=environment)


def unpack(package: str) -> list[str]:
    """Unpacks a package without running its scripts, and returns the libraries that it depends on."""
    UNPACKED.mkdir(parents=True, exist_ok=True)
    script = 'apt-get download -qq "$1" && dpkg-deb --extract *.deb "$2" && dpkg-deb --field *.deb Depends'
    with tempfile.TemporaryDirectory() as folder:
        result = subprocess.run(["sh", "-c", script, "sh", package, UNPACKED], cwd=folder, stdout=subprocess.PIPE)
    return [name for name in result.stdout.decode().strip().split(", ") if name.startswith("lib")]
