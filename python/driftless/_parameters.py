"""A model's trained tensors as the one flat array of float32 that the node reads and writes."""

import bisect
import hashlib
import itertools
import json
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import torch
from safetensors.torch import save_file
from torch import nn

from driftless._errors import DriftlessError
from driftless._group import gathered, is_sharded, sharded_like

# The number of differences that an error lists.
_LISTED = 5


def unwrapped(model: nn.Module) -> nn.Module:
    """The model inside DistributedDataParallel and torch.compile, so that names are the same with and without them."""
    if isinstance(model, (nn.parallel.DistributedDataParallel, nn.DataParallel)):
        return unwrapped(model.module)
    if type(model).__name__ == "FullyShardedDataParallel":
        raise DriftlessError("FullyShardedDataParallel flattens parameters; use torch.distributed.fsdp.fully_shard")
    return unwrapped(model.get_submodule("_orig_mod")) if hasattr(model, "_orig_mod") else model


def named(tensors: Iterable[tuple[str, torch.Tensor]]) -> dict[str, torch.Tensor]:
    """Removes what compiled and checkpointed submodules add to the names."""
    return {name.replace("_orig_mod.", "").replace("_checkpoint_wrapped_module.", ""): one for name, one in tensors}


def fingerprint(tensor: torch.Tensor) -> str:
    """A hash of the shape and values. It is the same for bfloat16 weights and their float32 copy."""
    whole = gathered(tensor).cpu()
    values = (whole.float() if whole.is_floating_point() else whole).contiguous().reshape(-1)
    digest = hashlib.sha256(repr(list(whole.shape)).encode())
    digest.update(values.view(torch.uint8).numpy().data)
    return digest.hexdigest()


class Parameters:
    """The trained tensors by name, and the fingerprints of the frozen ones."""

    def __init__(self, model: nn.Module, trained: Mapping[str, torch.Tensor], frozen: Mapping[str, str]) -> None:
        self.model, self.trained, self.frozen = model, dict(trained), dict(frozen)
        self._tensors: list[torch.Tensor] = []
        self._ends: list[int] = []

    @classmethod
    def of(cls, model: nn.Module, optimizer: torch.optim.Optimizer) -> "Parameters":
        """Those of a script's model. Tied weights are listed once."""
        model = unwrapped(model)
        _reshard(model)
        tensors = named(model.named_parameters())
        for name, tensor in tensors.items():
            if isinstance(tensor, nn.parameter.UninitializedParameter) or tensor.is_meta:
                raise DriftlessError(f"{name} has no values yet; load the model and run it once first")
            if tensor.requires_grad and tensor.dtype != torch.float32:
                raise DriftlessError(
                    f"{name} is {tensor.dtype}, but trained parameters must be float32, or small updates would be "
                    "rounded away; use torch.autocast for mixed precision"
                )
        trained = {name: tensor for name, tensor in tensors.items() if tensor.requires_grad}
        if not trained:
            raise DriftlessError("the model has no parameter with requires_grad=True")
        known = {id(tensor) for tensor in tensors.values()}
        if any(id(tensor) not in known for group in optimizer.param_groups for tensor in group["params"]):
            raise DriftlessError(
                "the optimizer has parameters that are not the model's; create it from model.parameters() after "
                "the model is moved or sharded"
            )
        return cls(model, trained, {name: fingerprint(one) for name, one in tensors.items() if name not in trained})

    def whole(self, keep: bool) -> dict[str, torch.Tensor]:
        """Gathers the trained tensors on the CPU. Ranks that do not `keep` them only take part."""
        tensors = ((name, gathered(tensor)) for name, tensor in self.trained.items())
        return {name: tensor.cpu().contiguous() for name, tensor in tensors if keep}

    def save(self, tensors: dict[str, torch.Tensor], path: Path) -> None:
        """Writes the file for `driftless new --tensors`."""
        save_file(tensors, path, metadata={"frozen": json.dumps(self.frozen)})

    def arrange(self, description: Mapping[str, Any]) -> None:
        """Checks that this is the session's model, and adopts its order of tensors."""
        shapes = {tensor["name"]: tensor["shape"] for tensor in description["tensors"]}
        self.check(shapes, description["frozen"])
        self._tensors = [self.trained[name] for name in shapes]
        self._ends = list(itertools.accumulate(tensor.numel() for tensor in self._tensors))

    def check(self, shapes: Mapping[str, list[int]], frozen: Mapping[str, str]) -> None:
        def state(name: str, shapes: Mapping[str, list[int]], frozen: Mapping[str, str]) -> str:
            return f"trained with shape {shapes[name]}" if name in shapes else "frozen" if name in frozen else "missing"

        own = {name: list(tensor.shape) for name, tensor in self.trained.items()}
        differences = []
        for name in sorted({*shapes, *frozen, *own, *self.frozen}):
            here, there = state(name, own, self.frozen), state(name, shapes, frozen)
            if here != there:
                differences.append(f"{name!r} is {here} here, but {there} in the session")
            elif self.frozen.get(name) != frozen.get(name):
                differences.append(f"{name!r} is frozen with other values than in the session")
        if len(differences) > _LISTED:
            differences[_LISTED:] = [f"and {len(differences) - _LISTED} more"]
        if differences:
            raise DriftlessError("\n  ".join(["this model is not the session's:", *differences]))

    def pieces(self, start: int, end: int) -> Iterator[tuple[torch.Tensor, slice]]:
        """The tensors that a range of the flat array covers, each with its part of that range."""
        index = bisect.bisect_right(self._ends, start)
        while start < end:
            tensor, last = self._tensors[index], min(end, self._ends[index])
            offset = self._ends[index] - tensor.numel()
            if last > start:
                yield tensor, slice(start - offset, last - offset)
            start, index = last, index + 1

    def prepare_to_write(self) -> None:
        _reshard(self.model)

    def are_finite(self) -> bool:
        return all(bool(gathered(tensor).isfinite().all()) for tensor in self.trained.values())


def read(tensor: torch.Tensor, part: slice) -> torch.Tensor:
    return gathered(tensor).reshape(-1)[part].cpu().contiguous()


@torch.no_grad()
def write(tensor: torch.Tensor, part: slice, values: torch.Tensor) -> None:
    whole = gathered(tensor).contiguous()
    whole.view(-1)[part].copy_(values)
    if is_sharded(tensor) or not tensor.is_contiguous():
        tensor.copy_(sharded_like(tensor, whole))


def _reshard(model: nn.Module) -> None:
    """After a forward pass without a backward pass, FSDP keeps gathered copies that would hide the parameters."""
    if torch.distributed.is_available() and torch.distributed.is_initialized():
        from torch.distributed.fsdp import FSDPModule

        for module in model.modules():
            if isinstance(module, FSDPModule):
                module.reshard()
