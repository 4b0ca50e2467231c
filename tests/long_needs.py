"""What parts of `./test long` need from the machine, and how to provide it."""

import shutil
import subprocess
from pathlib import Path

from engine_checks import VALIDATION_LAYER
from stored_runs import DICTIONARY, PYTHON_MANUAL

REMEDIES = {
    "root": "network namespaces are created with root's privileges",
    "ip": "for example: apt-get install iproute2",
    "tc": "for example: apt-get install iproute2",
    "nft": "for example: apt-get install nftables",
    "conntrack": "for example: apt-get install conntrack",
    "miniupnpd": "as root, `./test quick` unpacks it without starting a service",
    "turnserver": "as root, `./test quick` unpacks coturn without starting a service",
    "/dev/net/tun": "for example: modprobe tun",
    "micromamba": "see https://mamba.readthedocs.io",
    "uv": "pip install uv",
    "objdump": "for example: apt-get install binutils",
    "cargo-deny": "cargo install --locked cargo-deny",
    "npm": "install Node.js 20 or later",
    "node": "install Node.js 20 or later",
    "chromium": "for example: apt-get install chromium",
    "promtool": "for example: apt-get install prometheus",
    VALIDATION_LAYER: "for example: apt-get install vulkan-validationlayers",
    DICTIONARY: "for example: apt-get install dict-gcide",
    PYTHON_MANUAL: "for example: apt-get install python3.11-doc",
}


def is_met(need: str) -> bool:
    if need == "root":
        # In a container, root may lack this privilege.
        return subprocess.run("unshare --net true", shell=True, capture_output=True).returncode == 0
    return Path(need).exists() if need.startswith("/") else shutil.which(need) is not None
