"""Recognizes the dataset that a session was trained on. The result stays in the data folder."""

import hashlib
import random
from collections.abc import Iterator, Mapping
from typing import Any

import numpy as np
import torch
from torch.utils.data import IterableDataset, Subset

from driftless._rehearsal import random_state_kept
from driftless._rows import stated_length

_ROWS = 4


def of_dataset(dataset: Any) -> dict[str, Any]:
    """Its length, and a hash of a few rows unless they differ each time that they are loaded."""
    # A split may be drawn anew in each run.
    while isinstance(dataset, Subset):
        dataset = dataset.dataset
    if isinstance(dataset, IterableDataset) or not (length := stated_length(dataset)):
        return {}
    first, second = (_hash(dataset, length) for _ in range(2))
    return {"length": length} | ({"rows": first} if first == second else {})


def _hash(dataset: Any, length: int) -> str:
    digest = hashlib.sha256()
    with random_state_kept():
        for seed in (torch.default_generator.manual_seed, np.random.seed, random.seed):
            seed(0)
        for row in range(_ROWS):
            for part in _bytes(dataset[row * length // _ROWS]):
                digest.update(part)
    return digest.hexdigest()


def _bytes(value: Any) -> Iterator[bytes]:
    if isinstance(value, Mapping | list | tuple):
        for one in value.values() if isinstance(value, Mapping) else value:
            yield from _bytes(one)
    elif isinstance(value, torch.Tensor):
        if value.layout == torch.strided:
            yield value.detach().cpu().flatten().contiguous().view(torch.uint8).numpy().tobytes()
    elif isinstance(value, str | int | float):
        yield repr(value).encode()
    elif hasattr(value, "tobytes") and getattr(value, "dtype", None) != np.dtype(object):
        yield value.tobytes()
