"""Chooses the device of the package's trainer, and knows which types it multiplies natively."""

import os
import platform
import shutil
from typing import Any

import torch

from driftless._errors import DriftlessError, logger

_BUILDS = "https://pytorch.org/get-started/locally/"
_OLDEST_PYTORCH = "2.7"


def choose_device(name: str | None) -> torch.device:
    """The named device, or the accelerator, or else the CPU with a warning."""
    remedies = _remedy()
    try:
        device = torch.device(name or torch.accelerator.current_accelerator(check_available=True) or "cpu")
    except RuntimeError as error:
        raise DriftlessError(f"PyTorch cannot use --device {name}: {error}") from error
    try:
        torch.zeros(1, device=device)
    except (AssertionError, ImportError, RuntimeError) as error:
        reason = str(error).strip().partition("\n")[0]
        raise DriftlessError(f"PyTorch cannot use --device {device}: {reason}\n{remedies}") from error
    if not name and device.type == "cpu":
        logger.warning("warning: PyTorch finds no GPU, so it trains slowly on the CPU. %s", remedies)
    return device


def named_gpu(name: str) -> str | None:
    """The device of a GPU in the program's list, or None if PyTorch has no choice."""
    if torch.cuda.device_count() < 2:
        return None
    names = [torch.cuda.get_device_name(index) for index in range(torch.cuda.device_count())]
    if names.count(name) != 1:
        raise DriftlessError(
            f"PyTorch cannot tell which of {names} is {name}; choose it with CUDA_VISIBLE_DEVICES instead of --device"
        )
    return f"cuda:{names.index(name)}"


def describe_accelerator() -> dict[str, Any] | None:
    """The GPU that `choose_device` would take, as the program asks for it."""
    if torch.__version__ < _OLDEST_PYTORCH:
        raise DriftlessError(f"this needs PyTorch {_OLDEST_PYTORCH} or later, and not {torch.__version__}")
    device = torch.accelerator.current_accelerator(check_available=True)
    if device is None:
        return None
    if device.type != "cuda":
        return {"name": device.type, "memory": None, "is_cuda": False}
    gpu = torch.cuda.get_device_properties(device)
    return {"name": gpu.name, "memory": None if gpu.is_integrated else gpu.total_memory, "is_cuda": True}


def _remedy() -> str:
    """What would let PyTorch use this system's GPU."""
    if platform.system() == "Darwin":
        return "On a Mac, it needs Apple silicon, a recent macOS and a Python for arm64."
    reinstall = "run `pip uninstall torch`, then the command for {} from " + _BUILDS + " to install it again."
    if not shutil.which("nvidia-smi") and not os.path.exists("/dev/nvidiactl"):
        return "If this machine has a GPU, install its driver, and " + reinstall.format("that GPU")
    if torch.version.cuda is None:
        build = "PyPI's PyTorch for Windows" if platform.system() == "Windows" else "This build of PyTorch"
        return f"{build} has no CUDA: " + reinstall.format("CUDA")
    if (visible := os.environ.get("CUDA_VISIBLE_DEVICES")) is not None:
        return f"CUDA_VISIBLE_DEVICES is {visible!r}, which may hide the NVIDIA GPU: unset it."
    check = f"Check that `nvidia-smi` lists the GPU with CUDA {torch.version.cuda} or later, or update the driver."
    return f"{check} For an old GPU, " + reinstall.format("an older CUDA")


def has_bfloat16(device: torch.device) -> bool:
    """Whether the hardware is known to multiply in bfloat16 faster than in float32."""
    if device.type == "cpu":
        # oneDNN's own check also accepts the CPUs on which it emulates. Older versions of PyTorch lack this list.
        is_listed = hasattr(torch.cpu, "get_capabilities") and bool(torch.cpu.get_capabilities().get("avx512_bf16"))
        return is_listed and torch.backends.cpu.get_cpu_capability() == "AVX512"
    return device.type == "cuda" and torch.cuda.is_bf16_supported(including_emulation=False)


def fastest_precision(device: torch.device) -> torch.dtype:
    """The narrowest type in which a GPU multiplies natively. An emulated one would be slower than float32."""
    if device.type == "cuda" and not has_bfloat16(device):
        return torch.float16 if torch.cuda.get_device_capability(device) >= (7, 0) else torch.float32
    return {"cuda": torch.bfloat16, "mps": torch.float16}.get(device.type, torch.float32)
