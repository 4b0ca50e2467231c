"""Finds how large a forward and backward pass may be, by counting the tensors of growing passes of the model itself."""

import weakref
from collections.abc import Callable
from typing import Any

import torch
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves

from driftless._memory import is_out_of_memory

# What allocators hold for each byte of a pass's tensors, because of fragmentation and the kernels' workspaces.
# malloc keeps blocks of up to 32 MiB on its heap, where much more is lost.
_OVERHEAD, _HEAP_OVERHEAD, _MAX_HEAP_BLOCK = 1.1, 2.0, 32 << 20
# A pass that is larger by less than this factor is not worth another trial.
_MIN_GROWTH = 1.25


class _Meter(TorchDispatchMode):
    """Counts the bytes of the new tensors on a device. The CPU's allocator has no cap, so there it enforces `room`."""

    def __init__(self, device: torch.device, room: float) -> None:
        super().__init__()
        self._device, self._room = device, room
        self._live = self.peak = 0.0

    def __torch_dispatch__(self, operation: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = operation(*args, **kwargs or {})
        for storage in self._storages(result) - self._storages((args, kwargs)):
            is_on_heap = self._device.type == "cpu" and storage.nbytes() < _MAX_HEAP_BLOCK
            size = storage.nbytes() * (_HEAP_OVERHEAD if is_on_heap else _OVERHEAD)
            self._add(size)
            weakref.finalize(storage, self._add, -size)
            if self._live > self._room and self._device.type == "cpu":
                raise torch.OutOfMemoryError("the pass exceeds its budget")
        return result

    def _storages(self, values: Any) -> set[torch.UntypedStorage]:
        dense = (one for one in tree_leaves(values) if isinstance(one, torch.Tensor) and one.layout == torch.strided)
        return {one.untyped_storage() for one in dense if one.device.type == self._device.type}

    def _add(self, size: float) -> None:
        self._live += size
        self.peak = max(self.peak, self._live)


class Trials:
    """`run` takes a pass over a number of sequences, given their length and how many tokens of each are learned.

    Sizes are the bytes that a pass adds at its peak. With one learned token, that is a convex function of the length,
    so a line through two trials gives a lower bound for a longer one. Several sequences need at most their peaks' sum.
    """

    def __init__(self, run: Callable[[int, int, int], object], device: torch.device, length: int) -> None:
        self._run, self._device, self._length = run, device, length

    def one_sequence(self, room: float) -> float:
        """The peak of one sequence. If that is above `room`, this may be only a lower bound that is above it too."""
        short, longer = self._length // 8, self._length // 4
        if short > 1:
            first, second = self._peak(1, short, room, learned=1), self._peak(1, longer, room, learned=1)
            least = second + max(0, second - first) * (self._length - longer) / (longer - short)
            if least > room:
                return least
        return self._peak(1, self._length, room)

    def longest(self, peak: float, least: int, room: float) -> tuple[int, float]:
        """From the `peak` of a sequence that does not fit: a length that does, and its peak. Below `least`, zeros."""
        length = self._length
        while (length := int(length * min(room / peak, 1 / _MIN_GROWTH))) >= least:
            if (peak := self._peak(1, length, room)) <= room:
                return length, peak
        return 0, 0

    def largest(self, peak: float, wanted: int, room: float) -> tuple[int, float]:
        """From the `peak` of one sequence: the tokens that fit, up to `wanted`, and an upper bound of their peak."""
        tried = self._length
        while True:
            tokens = max(tried, min(wanted, int(tried * room / peak)))
            count = tokens // self._length
            if tokens >= wanted or count * self._length < _MIN_GROWTH * tried:
                return tokens, peak * tokens / tried
            if (larger := self._peak(count, self._length, room)) > room:
                return tried, peak
            tried, peak = count * self._length, larger

    def _peak(self, count: int, length: int, room: float, learned: int | None = None) -> float:
        meter = _Meter(self._device, room)
        try:
            with meter:
                self._run(count, length, learned or length)
        except RuntimeError as error:
            if not is_out_of_memory(error):
                raise
            return max(meter.peak, room + 1)
        return meter.peak
