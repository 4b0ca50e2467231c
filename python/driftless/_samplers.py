"""Follows the sampler of a script's DataLoader, although the session chooses each step's samples."""

import itertools
import random
from typing import Any

from torch.utils.data import (
    BatchSampler,
    DataLoader,
    DistributedSampler,
    RandomSampler,
    SequentialSampler,
    SubsetRandomSampler,
    WeightedRandomSampler,
)

from driftless._errors import DriftlessError
from driftless._loader import REMEDY, Indices, sampler_of

_KNOWN = (DistributedSampler, RandomSampler, SequentialSampler, SubsetRandomSampler, WeightedRandomSampler)
# A sampler that yields more than this many times the dataset's length is taken to be endless.
_MAX_REPEATS = 32


class Sampling:
    """Takes the session's indices for positions among the rows that the sampler yields in an epoch."""

    def __init__(self, loader: DataLoader[Any], ranks: int) -> None:
        self._sampler, self._batches = sampler_of(loader), _own_batch_sampler(loader)
        if not isinstance(self._sampler, _KNOWN):
            raise DriftlessError(f"a DataLoader with a {type(self._sampler).__name__} cannot be used: {REMEDY}")
        # The class of the script's own that decides the order, if there is one.
        self.own_class = type(self._batches) if self._batches is not None else own_class(self._sampler)
        self._length = len(loader.dataset)  # type: ignore[arg-type]
        # Whether it yields every row once, as the session does by itself.
        self.is_plain = self.own_class is None and _covers(self._sampler, self._length, ranks)
        self._epoch, self._rows = -1, list[int]()

    def rows(self, positions: Indices, epoch: int) -> Indices:
        if self.is_plain:
            return positions
        if epoch != self._epoch:
            self._epoch, self._rows = epoch, self._one_pass(epoch)
        return tuple(self._rows[position % len(self._rows)] for position in positions)

    def _one_pass(self, epoch: int) -> list[int]:
        if hasattr(self._sampler, "set_epoch"):
            self._sampler.set_epoch(epoch)
        drawn = self._sampler if self._batches is None else itertools.chain.from_iterable(self._batches)
        rows = list(itertools.islice(drawn, _MAX_REPEATS * self._length))
        if not rows:
            raise DriftlessError("the loader's sampler yields no rows")
        # Peers whose samplers yield the same rows then divide them, and no row is favoured if the lengths differ.
        rows.sort()
        random.Random(epoch).shuffle(rows)
        return rows


def _is_of_library(function: Any) -> bool:
    return str(getattr(function, "__module__", "")).startswith(("torch.", "accelerate."))


def _own_batch_sampler(loader: Any) -> Any:
    """The batch sampler inside the wrappers of accelerate, unless it is PyTorch's."""
    batches = loader.batch_sampler
    while hasattr(batches, "batch_sampler") and _is_of_library(type(batches)):
        batches = batches.batch_sampler
    return None if getattr(type(batches), "__iter__", None) is BatchSampler.__iter__ else batches


def own_class(sampler: Any) -> type | None:
    """The sampler's class, unless it draws as one of PyTorch's or accelerate's does."""
    return None if _is_of_library(getattr(type(sampler), "__iter__", None)) else type(sampler)


def _covers(sampler: Any, rows: int, ranks: int) -> bool:
    if isinstance(sampler, DistributedSampler):
        return bool(sampler.num_replicas == ranks and len(sampler.dataset) == rows)  # type: ignore[arg-type]
    is_uniform = isinstance(sampler, (RandomSampler, SequentialSampler)) and not getattr(sampler, "replacement", False)
    return is_uniform and len(sampler) == len(sampler.data_source) == rows
