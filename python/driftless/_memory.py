"""The memory that the package's trainer may use.

An allocator's error comes too late: NVIDIA's driver for Windows first spills into the system's memory, and the system
swaps. So the needs are compared with a budget beforehand, and a GPU's allocator is capped.
"""

import contextlib
import math
from collections.abc import Iterator, Mapping
from typing import NamedTuple

import psutil
import torch

from driftless._errors import DriftlessError, logger

# The rest of the limit, or of a GPU's free memory, is left for what grows later, such as kernels and the desktop.
_SHARE = 0.95
_REMEDY = "close other programs, choose another --device, or train a smaller model, a shorter context or LoRA adapters"
# Only some allocators raise torch.OutOfMemoryError. These are from MPS, the CPU on Unix and on Windows, and cuBLAS.
_SYMPTOMS = ("out of memory", "allocate memory", "not enough memory", "bad_alloc", "alloc_failed")


class OverLimitError(DriftlessError):
    """Training needs more than `driftless set --memory` allows."""


def is_out_of_memory(error: BaseException | None) -> bool:
    """Whether an allocation has failed, in this error or in its cause."""
    if error is None or isinstance(error, DriftlessError):
        return error is not None and is_out_of_memory(error.__cause__)
    has_symptom = any(symptom in str(error).lower() for symptom in _SYMPTOMS)
    return isinstance(error, MemoryError | torch.OutOfMemoryError) or has_symptom or is_out_of_memory(error.__cause__)


def out_of_memory(what: str) -> DriftlessError:
    return DriftlessError(f"{what}; {_REMEDY}")


@contextlib.contextmanager
def explaining_out_of_memory() -> Iterator[None]:
    """Turns any allocator's failure into a DriftlessError."""
    try:
        yield
    except Exception as error:
        if is_out_of_memory(error):
            raise out_of_memory("PyTorch has run out of memory") from error
        raise


def size_text(size: float) -> str:
    return f"{size / 1e9:.2f} GB" if size >= 999.5e6 else f"{size / 1e6:.3g} MB"


def _resident() -> int:
    return int(psutil.Process().memory_info().rss)


class _Gpu(NamedTuple):
    """A GPU's memory in bytes. What this process may use includes what it holds."""

    held: int
    usable: float
    total: int
    is_shared: bool


def _read_gpu(device: torch.device) -> _Gpu | None:
    """Returns None for the CPU, and for a device that does not report its memory."""
    with contextlib.suppress(AttributeError, RuntimeError):
        backend = torch.get_device_module(device)
        backend.empty_cache()
        if hasattr(backend, "recommended_max_memory"):
            most = backend.recommended_max_memory()
            return _Gpu(backend.driver_allocated_memory(), most, most, is_shared=True)
        held, (free, total) = backend.memory_reserved(device.index), backend.mem_get_info(device.index)
        is_shared = bool(getattr(backend.get_device_properties(device.index), "is_integrated", False))
        return _Gpu(held, total if is_shared else held + _SHARE * free, total, is_shared)
    return None


class Budget:
    """The bytes that this process may hold in its device's memory. Creating it caps a GPU's allocator.

    `given` is the node's budget for the system's memory, which the CPU and a shared GPU use. Training aims to stay
    within `target`. The `ceiling` is higher if the system could take memory from other programs.
    """

    def __init__(self, device: torch.device, given: Mapping[str, int | None] | None = None) -> None:
        self._device, self._gpu = device, _read_gpu(device)
        self.is_shared = self._gpu.is_shared if self._gpu else device.type == "cpu"
        system, known = psutil.virtual_memory(), {key: one for key, one in (given or {}).items() if one is not None}
        self._limit: float = known.get("limit", math.inf)
        self.target = self.ceiling = self._gpu.usable if self._gpu else math.inf
        self._has_warned = False
        if self.is_shared:
            free = min(known.get("free", math.inf), system.available)
            self.target = min(_SHARE * self._limit, self.held() + free, _resident() + self.target)
            self.ceiling = min(self._limit, system.total)
        self.cap(self.ceiling)

    def held(self, on_host: int = 0) -> int:
        """What this process holds of the budget, if it takes `on_host` further bytes of the system's memory."""
        gpu = _read_gpu(self._device)
        return (gpu.held if gpu else 0) + (_resident() + on_host) * self.is_shared

    def require(self, needed: float, on_host: int = 0) -> None:
        """Fails if `needed` is above the ceiling, and warns if it is above the target.

        Beside a GPU with memory of its own, the limit covers this process and `on_host` further bytes.
        """
        if (limited := needed if self.is_shared else _resident() + on_host) > self._limit:
            raise OverLimitError(
                f"PyTorch needs at least {size_text(limited)} of memory, but the limit leaves it "
                f"{size_text(self._limit)}; raise `driftless set --memory`"
            )
        lack = f"PyTorch needs at least {size_text(needed)} of memory on {self._device}, "
        lack += f"but only {size_text(self.target)} are free"
        if needed > self.ceiling:
            raise out_of_memory(lack)
        if needed > self.target and not self._has_warned:
            self._has_warned = True
            logger.warning("warning: %s, so the system may swap or end this process; %s", lack, _REMEDY)

    def cap(self, most: float, on_host: int = 0) -> None:
        """Makes a GPU's allocator release its cache, and then fail, before `held(on_host)` exceeds `most`."""
        if self._gpu is None:
            return
        backend = torch.get_device_module(self._device)
        # For MPS, a fraction of 0 means no limit, and one above 1 allows more than Metal recommends.
        fraction = max(1, most - (_resident() + on_host) * self.is_shared) / self._gpu.total
        if hasattr(backend, "recommended_max_memory"):
            backend.set_per_process_memory_fraction(min(fraction, 2.0))
        elif hasattr(backend, "set_per_process_memory_fraction"):
            backend.set_per_process_memory_fraction(min(fraction, 1.0), self._device.index)
