"""Layers that stay at their site, such as a personal head. The session does not even learn their names."""

import os
from collections.abc import Iterable, Mapping
from pathlib import Path

import torch
from safetensors.torch import save
from torch import nn

from driftless._errors import DriftlessError

Layers = nn.Module | torch.Tensor | Iterable[nn.Module | torch.Tensor]
# In the script's folder. `driftless export` adds it to the model, which is also how a script gets it back.
LOCAL_FILE = "local.safetensors"


def names_of(layers: Layers, tensors: Mapping[str, torch.Tensor]) -> set[str]:
    """The names that the layers' parameters and buffers have among a model's `tensors`."""
    names, found = {id(tensor): name for name, tensor in tensors.items()}, set()
    is_one = isinstance(layers, (nn.Module, torch.Tensor)) or not isinstance(layers, Iterable)
    for layer in [layers] if is_one else layers:  # type: ignore[union-attr]
        for tensor in [*layer.parameters(), *layer.buffers()] if isinstance(layer, nn.Module) else [layer]:
            if id(tensor) not in names:
                raise DriftlessError("local must list modules or tensors of the model, as in local=[model.head]")
            found.add(names[id(tensor)])
    return found


def store(tensors: Mapping[str, torch.Tensor], path: Path) -> None:
    """Replaces the file in one step, since no other peer has a copy."""
    temporary = path.with_suffix(".new")
    with temporary.open("wb") as file:
        file.write(save({name: tensor.contiguous() for name, tensor in tensors.items()}))
        file.flush()
        os.fsync(file.fileno())
    temporary.replace(path)


def check_stored(tensors: Mapping[str, torch.Tensor], shapes: Mapping[str, list[int]], folder: Path) -> None:
    """Refuses local layers that the stored ones, which have these `shapes`, do not fit."""
    for name, tensor in tensors.items():
        if name in shapes and shapes[name] != list(tensor.shape):
            raise DriftlessError(
                f"the local tensor {name!r} has shape {list(tensor.shape)}, but was saved with {shapes[name]}. To "
                f"start the local layers and the optimizer afresh, delete {LOCAL_FILE} and checkpoint.pt in {folder}"
            )
