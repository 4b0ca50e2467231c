"""Moves ranges of the flat parameters between the model and the node, through one buffer that is used again."""

from collections.abc import Callable, Iterator

import torch

from driftless._group import gathered, is_sharded
from driftless._parameters import Parameters, write

# The most values in the buffer. For plain tensors, 1 MiB stays in the cache, and the node sends the next part
# meanwhile. With a GPU or with shards, each part has a cost.
_CACHED, _LARGE = 1 << 18, 1 << 24
MAX_BUFFER_BYTES = 4 * _LARGE


def _is_plain(tensor: torch.Tensor) -> bool:
    """Whether its memory holds the values as they are sent."""
    return tensor.is_cpu and not is_sharded(tensor) and tensor.dtype == torch.float32 and tensor.is_contiguous()


class Staging:
    """With CUDA the buffer is pinned, so that copies run at the bus's speed and nothing waits for an upload."""

    def __init__(self, parameters: Parameters) -> None:
        self._parameters = parameters
        self._buffer = torch.empty(0, device="cpu")
        # The GPUs that may still be copying from or to the buffer.
        self._busy: set[torch.device] = set()

    def read(self, start: int, end: int, send: Callable[[torch.Tensor], None]) -> None:
        if (views := self._views(start, end)) is not None:
            for view in views:
                send(view)
            return
        for buffer, pieces in self._parts(start, end):
            for tensor, part, staged in pieces:
                staged.copy_(gathered(tensor).reshape(-1)[part], non_blocking=self._may_run_on(tensor))
            self._wait()
            send(buffer)

    def write(self, start: int, end: int, receive: Callable[[torch.Tensor], None], adds: bool) -> None:
        """Replaces a range of the parameters by what `receive` puts into a tensor, or `adds` that to them."""
        self._parameters.prepare_to_write()
        if adds and (views := self._views(start, end)) is not None:
            for part in (part for view in views for part in view.split(_CACHED)):
                receive(buffer := self._reserve(len(part)))
                part.add_(buffer)
            return
        for buffer, pieces in self._parts(start, end):
            receive(buffer)
            for tensor, part, staged in pieces:
                write(tensor, part, staged.to(tensor.device, non_blocking=self._may_run_on(tensor)), adds)

    def _views(self, start: int, end: int) -> list[torch.Tensor] | None:
        """The memory of a range, if all its tensors are plain."""
        pieces = list(self._parameters.pieces(start, end))
        if not all(_is_plain(tensor) for tensor, _ in pieces):
            return None
        return [tensor.detach().view(-1)[part] for tensor, part in pieces]

    def _parts(
        self, start: int, end: int
    ) -> Iterator[tuple[torch.Tensor, list[tuple[torch.Tensor, slice, torch.Tensor]]]]:
        """As much of the range at a time as the buffer holds: each tensor in it, its part, and the place of that."""
        for first in range(start, end, _LARGE):
            length = min(end - first, _LARGE)
            pieces, buffer = list(self._parameters.pieces(first, first + length)), self._reserve(length)
            places = buffer.split([part.stop - part.start for _, part in pieces])
            yield buffer, [(*piece, place) for piece, place in zip(pieces, places, strict=True)]

    def _reserve(self, length: int) -> torch.Tensor:
        """The start of the buffer, once no GPU uses it."""
        self._wait()
        if len(self._buffer) < length:
            is_pinned = any(tensor.is_cuda for tensor in self._parameters.trained.values())
            self._buffer = torch.empty(length, dtype=torch.float32, device="cpu", pin_memory=is_pinned)
        return self._buffer[:length]

    def _may_run_on(self, tensor: torch.Tensor) -> bool:
        """Whether a copy for this tensor may be asynchronous. It is then waited for before the buffer's next use."""
        if tensor.is_cuda:
            self._busy.add(tensor.device)
        return tensor.is_cuda

    def _wait(self) -> None:
        while self._busy:
            torch.cuda.synchronize(self._busy.pop())
