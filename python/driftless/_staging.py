"""Moves ranges of the flat parameters between the model and the node, through one buffer that is used again."""

from collections.abc import Callable, Iterator

import torch

from driftless._group import gathered, is_sharded
from driftless._parameters import Parameters, write

# The most values in the buffer. On the CPU, 4 MiB stay in the cache. With a GPU or with shards, each part has a cost.
_CACHED, _LARGE = 1 << 20, 1 << 24


class Staging:
    """With CUDA the buffer is pinned, so that copies run at the bus's speed and nothing waits for an upload."""

    def __init__(self, parameters: Parameters) -> None:
        self._parameters = parameters
        self._buffer = torch.empty(0, device="cpu")
        is_plain = all(one.is_cpu and not is_sharded(one) for one in parameters.trained.values())
        self._length = _CACHED if is_plain else _LARGE
        # The GPUs that may still be copying from or to the buffer.
        self._busy: set[torch.device] = set()

    def read(self, start: int, end: int, send: Callable[[torch.Tensor], None]) -> None:
        for buffer, pieces in self._parts(start, end):
            for tensor, part, staged in pieces:
                staged.copy_(gathered(tensor).reshape(-1)[part], non_blocking=self._may_run_on(tensor))
            self._wait()
            send(buffer)

    def write(self, start: int, end: int, receive: Callable[[torch.Tensor], None], adds: bool) -> None:
        """Replaces a range of the parameters by what `receive` puts into a tensor, or `adds` that to them."""
        self._parameters.prepare_to_write()
        for buffer, pieces in self._parts(start, end):
            receive(buffer)
            for tensor, part, staged in pieces:
                write(tensor, part, staged.to(tensor.device, non_blocking=self._may_run_on(tensor)), adds)

    def _parts(
        self, start: int, end: int
    ) -> Iterator[tuple[torch.Tensor, list[tuple[torch.Tensor, slice, torch.Tensor]]]]:
        """As much of the range at a time as the buffer holds: each tensor in it, its part, and the place of that."""
        for first in range(start, end, self._length):
            length = min(end - first, self._length)
            pieces = list(self._parameters.pieces(first, first + length))
            self._wait()
            if len(self._buffer) < length:
                is_pinned = any(tensor.is_cuda for tensor in self._parameters.trained.values())
                self._buffer = torch.empty(length, dtype=torch.float32, device="cpu", pin_memory=is_pinned)
            buffer = self._buffer[:length]
            places = buffer.split([part.stop - part.start for _, part in pieces])
            yield buffer, [(*piece, place) for piece, place in zip(pieces, places, strict=True)]

    def _may_run_on(self, tensor: torch.Tensor) -> bool:
        """Whether a copy for this tensor may be asynchronous. It is then waited for before the buffer's next use."""
        if tensor.is_cuda:
            self._busy.add(tensor.device)
        return tensor.is_cuda

    def _wait(self) -> None:
        while self._busy:
            torch.cuda.synchronize(self._busy.pop())
