"""The ranks of a `torchrun` job, which together are one member. Rank 0 talks to the node."""

import os
from collections.abc import Callable
from datetime import timedelta
from typing import Any, TypeVar, cast

import torch
import torch.distributed as dist

from driftless._errors import DriftlessError

T = TypeVar("T")


class Group:
    """Collective operations that all ranks call in the same order. A single process is a group of one."""

    def __init__(self) -> None:
        is_distributed = dist.is_available() and dist.is_initialized()
        if not is_distributed and int(os.environ.get("WORLD_SIZE", "1")) > 1:
            raise DriftlessError("under torchrun, call torch.distributed.init_process_group() before Driftless")
        self.rank, self.size = (dist.get_rank(), dist.get_world_size()) if is_distributed else (0, 1)
        # A session can wait for days, which NCCL would take for a failure.
        self._gloo: Any = dist.new_group(backend="gloo", timeout=timedelta(days=365)) if self.size > 1 else None

    def lead(self, action: Callable[[], T]) -> T:
        """Runs `action` on rank 0. Every rank gets its result or its DriftlessError."""
        if self.size == 1:
            return action()
        outcome: list[Any] = [None]
        if self.rank == 0:
            try:
                outcome[0] = action()
            except DriftlessError as error:
                outcome[0] = error
        dist.broadcast_object_list(outcome, src=0, group=self._gloo)
        if isinstance(outcome[0], DriftlessError):
            raise outcome[0]
        return cast(T, outcome[0])

    def broadcast(self, values: torch.Tensor) -> None:
        if self.size > 1:
            dist.broadcast(values, src=0, group=self._gloo)

    def gather(self, value: T) -> list[T]:
        """The values of all ranks."""
        values = [value] * self.size
        if self.size > 1:
            dist.all_gather_object(values, value, group=self._gloo)
        return values

    def mean(self, values: list[float]) -> list[float]:
        if self.size == 1:
            return values
        sums = torch.tensor(values, dtype=torch.float32, device="cpu")
        dist.all_reduce(sums, group=self._gloo)
        return (sums / self.size).tolist()


def is_sharded(tensor: torch.Tensor) -> bool:
    """Whether this is a DTensor, as the parameters of FSDP are."""
    return hasattr(tensor, "device_mesh")


def gathered(tensor: torch.Tensor) -> torch.Tensor:
    """The whole tensor. All ranks must call this."""
    local: Any = tensor.detach()
    if not is_sharded(tensor):
        return cast(torch.Tensor, local)
    # With CPU offload, the shards are not on a device that the mesh's backend can gather.
    return cast(torch.Tensor, local.to(local.device_mesh.device_type).full_tensor())


def sharded_like(tensor: Any, whole: torch.Tensor) -> torch.Tensor:
    """This rank's part of `whole`, which every rank has."""
    if not is_sharded(tensor):
        return whole
    from torch.distributed.tensor import distribute_tensor

    mesh = tensor.device_mesh
    return distribute_tensor(whole.to(mesh.device_type), mesh, tensor.placements, src_data_rank=None).to(tensor.device)
