"""Loads the function that a scenario names, and reads the values that the simulator sends to it."""

import inspect
import io
import math
import runpy
from collections.abc import Callable
from typing import Any

import torch

from driftless._simulation import job


def load() -> Callable[..., Any]:
    """The function with the scenario's options. Of further keywords, it gets those for which it has a parameter."""
    file, name, options = job()["file"], job()["function"], job()["options"]
    function = runpy.run_path(file).get(name)
    if not callable(function):
        raise SystemExit(f"{file} has no function {name}")
    wanted = inspect.signature(function).parameters
    return lambda *values, **known: function(*values, **{key: known[key] for key in known if key in wanted}, **options)


def read(requests: io.BufferedIOBase, rows: int, shapes: list[list[int]]) -> torch.Tensor:
    """Each row has the values of tensors with these shapes."""
    values = torch.empty(rows, sum(map(math.prod, shapes)), dtype=torch.float32, device="cpu")
    requests.readinto(values.numpy().data.cast("B"))
    return values


def flat(result: Any, values: int, what: str) -> torch.Tensor:
    """A result as the simulator takes it."""
    try:
        tensor = torch.as_tensor(result).detach().to_dense().to("cpu", torch.float32)
    except (TypeError, ValueError, RuntimeError):
        raise SystemExit(f"{what} must be a tensor, not {type(result).__name__}") from None
    if tensor.shape != (values,):
        raise SystemExit(f"{what} must have the shape [{values}], not {list(tensor.shape)}")
    return tensor
