"""Compiles SPIR-V kernels for three GPUs with Mesa's compilers, which need no GPU, and checks their registers.

It needs Debian 12 on x86-64. The drivers are unpacked into the working directory, and nothing is installed.
"""

import os
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

LIBRARIES = "usr/lib/x86_64-linux-gnu"
# Mesa 25.0 can pretend to have an AMD GPU. The others need a later one, with its stand-ins for kernel drivers.
PACKAGES = {
    "bookworm": "mesa-vulkan-drivers libdrm2 libdrm-amdgpu1 libvulkan-dev",
    "trixie": "mesa-vulkan-drivers mesa-drm-shim libc6 libdisplay-info2 libdrm2 libstdc++6 libwayland-client0 libxcb1 "
    "libxcb-dri3-0 libxcb-present0",
}


@dataclass(frozen=True)
class Chip:
    name: str
    release: str
    driver: str
    environment: dict[str, str]
    # The names of statistics.
    registers: str
    spills: tuple[str, ...]
    register_bits: int = 32
    # Its matrix instruction, and the setting that makes the compiler print its code.
    instruction: str = ""
    disassembly: tuple[str, str] = ("", "")


CHIPS = [
    Chip(
        "RDNA3",
        "bookworm",
        "radeon",
        {"RADV_FORCE_FAMILY": "navi31"},
        "VGPRs",
        ("Spilled VGPRs", "Spilled SGPRs", "Scratch size"),
        instruction="v_wmma_f32",
        disassembly=("RADV_DEBUG", "shaders"),
    ),
    Chip(
        "RTX 3060",
        "trixie",
        "nouveau",
        {"NOUVEAU_CHIPSET": "176"},
        "Number of GPRs",
        ("Spills to memory", "SLM size"),
        instruction="hmma",
        disassembly=("NAK_DEBUG", "print"),
    ),
    Chip("M1", "trixie", "asahi", {}, "GPRs", ("Spills", "Scratch"), register_bits=16),
]


def unpack(release: str) -> None:
    folder = Path(release).resolve()
    if (folder / "usr").exists():
        return
    (folder / "lists/partial").mkdir(parents=True, exist_ok=True)
    targets = ["apt-get", "indextargets", "--format=$(REPO_URI)", "Codename: bookworm", "Label: Debian"]
    mirror = subprocess.check_output(targets, text=True).split()[0]
    (folder / "sources.list").write_text(f"deb {mirror} {release} main\ndeb {mirror} {release}-backports main\n")
    (folder / "status").touch()
    paths = {"Etc::sourcelist": "sources.list", "State::lists": "lists", "State::status": "status", "Cache": ""}
    apt = ["apt-get", "-qq", "-oDir::Etc::sourceparts=-", "-oAcquire::Languages=none"]
    apt += [f"-oDir::{name}={folder / path}" for name, path in paths.items()]
    subprocess.run([*apt, "update"], check=True)
    subprocess.run([*apt, "download", f"-t{release}-backports", *PACKAGES[release].split()], cwd=folder, check=True)
    for package in folder.glob("*.deb"):
        subprocess.run(["dpkg-deb", "-x", package, folder], check=True)


def compile_for(chip: Chip, kernel: Path, is_cooperative: bool) -> tuple[dict[str, int], str]:
    """The compiler's statistics, and its code for a cooperative kernel."""
    root = Path(chip.release).resolve()
    libraries = root / LIBRARIES
    environment = os.environ | chip.environment | dict([chip.disassembly] * is_cooperative)
    environment |= {"MESA_SHADER_CACHE_DISABLE": "1", "NODEVICE_SELECT": "1", "LD_LIBRARY_PATH": str(libraries)}
    environment["VK_DRIVER_FILES"] = str(root / f"usr/share/vulkan/icd.d/{chip.driver}_icd.json")
    loader = [f"{libraries}/ld-linux-x86-64.so.2", "--preload", f"{libraries}/lib{chip.driver}_noop_drm_shim.so"]
    command = [*(loader if chip.release == "trixie" else []), "./pipeline_statistics", str(kernel)]
    done = subprocess.run(command, env=environment, capture_output=True, text=True)
    if done.returncode:
        sys.exit(f"{kernel.stem} does not compile for {chip.name}: {done.stderr[-2000:]}")
    return {name: int(value) for name, value in re.findall(r"(?m)^(.+)=(\d+)$", done.stdout)}, done.stderr


def check(kernel: Path) -> bool:
    is_cooperative, is_right, cells = "cooperative" in kernel.name, True, []
    for chip in CHIPS:
        if is_cooperative and not chip.instruction:
            continue
        statistics, code = compile_for(chip, kernel, is_cooperative)
        faults = [f"{name} {statistics[name]}" for name in chip.spills if statistics[name]]
        if is_cooperative and chip.instruction not in code:
            faults.append("no matrix instruction")
        is_right &= not faults
        remarks = faults or [chip.instruction] * is_cooperative
        cells.append(", ".join([f"{chip.name}: {-(-statistics[chip.registers] * chip.register_bits // 32)}", *remarks]))
    print(f"{'ok' if is_right else 'FAILED':7}{kernel.stem:44}{'; '.join(cells)}", flush=True)
    return is_right


def main(kernels: list[Path]) -> None:
    for release in PACKAGES:
        unpack(release)
    source = Path(__file__).with_name("pipeline_statistics.c")
    subprocess.run(["cc", "-Ibookworm/usr/include", source, "-opipeline_statistics", "-l:libvulkan.so.1"], check=True)
    passed = sum(map(check, kernels))
    print(f"{passed} of {len(kernels)} kernels fit the registers")
    sys.exit(0 if kernels and passed == len(kernels) else 1)


if __name__ == "__main__":
    main([Path(name) for name in sys.argv[1:]])
