"""Counts the distinct rows that a loader draws. A site's weight and its rules about few records rest on that number.

The node needs it before the first step, so it comes from a rehearsal of the loader's sampler, which loads no data.
"""

import hashlib
import itertools
import operator
import pickle
import time
from collections.abc import Callable, Iterator, Mapping
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray
from torch.utils.data import ConcatDataset, IterableDataset, Subset

from driftless._errors import logger
from driftless._rehearsal import copy_of, random_state_kept

Rows = NDArray[np.int64]
# Returns the values of all ranks whose rows count together.
Gather = Callable[[Any], list[Any]]

# A rehearsal begins no further pass after this time, and cuts a pass off after this many draws.
_MAX_SECONDS, _MAX_DRAWS = 10.0, 5_000_000
# A sampler that has found no new row in this many draws is taken to have none.
_MAX_IDLE_DRAWS = 2000
# In this many draws per row, sampling with replacement misses a row with a probability of exp(-20).
_MAX_DRAWS_PER_ROW = 20
# A stream is read for at least this many rows before it is taken to be endless.
_MIN_STREAM_ROWS = 10_000


def alone(value: Any) -> list[Any]:
    """The `Gather` of a single rank."""
    return [value]


def dataset_rows(dataset: Any) -> int:
    """The length of a dataset, without the rows that it repeats."""
    is_view = isinstance(dataset, (Subset, ConcatDataset)) or getattr(dataset, "_indices", None) is not None
    if not is_view or len(dataset) > _MAX_DRAWS:
        return len(dataset)
    return min(len(dataset), len(np.unique(_origins(dataset, np.arange(len(dataset)), {}))))


def training_rows(loader: Any, batches: int | None, samples: int | None, gather: Gather = alone) -> int | None:
    """The rows in as many passes as `samples` take, each of at most this many `batches`. None if that is unknown."""
    if isinstance(loader.dataset, IterableDataset):
        return _stream_rows(loader, batches, samples, gather)
    if min(stated := gather(stated_rows(loader, batches) or 0)) > _MAX_DRAWS:
        return stated_rows(loader, batches, len(stated))
    length: int = max(gather(stated_length(loader.dataset) or _MAX_DRAWS))
    wanted = min(samples or _MAX_DRAWS, _MAX_DRAWS_PER_ROW * length)
    seen, drawn, idle = np.empty(0, np.int64), 0, 0
    with random_state_kept():
        for rows in _passes(loader, batches, max(wanted, length), gather):
            before, seen = len(seen), np.union1d(seen, rows)
            drawn, idle = drawn + len(rows), idle + len(rows) if len(seen) == before else 0
            if len(seen) >= length or drawn >= wanted or idle >= _MAX_IDLE_DRAWS:
                break
    return min(len(seen), length) or None


def validation_rows(loader: Any, batches: int, gather: Gather = alone) -> int:
    """The rows in the first `batches` of one pass, or 0 if that is unknown."""
    length = stated_length(getattr(loader, "dataset", None)) or 0
    if not all(gather(length)):
        return 0
    if isinstance(loader.dataset, IterableDataset):
        size = _batch_size(loader) or 1
        # If it has ended before its stated length, its last batch may have had a single row.
        own = batches * size if batches >= (stated_length(loader) or 0) else max(0, (batches - 1) * size + 1)
        return min(length, int(sum(gather(own))))
    # A sampler with replacement draws another number of rows each time, so the lowest of many passes counts.
    counts, drawn = [], 0
    with random_state_kept():
        for one in _passes(loader, batches, _MAX_DRAWS, gather):
            counts.append(len(np.unique(one)))
            if (drawn := drawn + len(one)) >= _MAX_IDLE_DRAWS:
                break
    return min(min(counts, default=0), length)


def stated_rows(loader: Any, batches: int | None, ranks: int = 1) -> int | None:
    """The most rows in one pass, according to the lengths that the loader and its parts state."""
    bounds = [stated_length(loader.dataset)]
    if size := _batch_size(loader):
        bounds += [
            ranks * size * (batches or stated_length(loader) or 0),
            ranks * (stated_length(_layers(loader)[-1]) or 0),
        ]
    return min(filter(None, bounds), default=None)


def stated_length(sized: Any) -> int | None:
    try:
        return len(sized)
    except (TypeError, NotImplementedError):
        return None


def _layers(outer: Any) -> list[Any]:
    """A loader or a sampler, and the samplers inside it."""
    for name in ("batch_sampler", "sampler"):
        if (inner := getattr(outer, name, None)) is not None:
            return [outer, *_layers(inner)]
    return [outer]


def _batch_size(loader: Any) -> int | None:
    return next(filter(None, (getattr(layer, "batch_size", None) for layer in _layers(loader))), None)


def _passes(loader: Any, batches: int | None, endless_draws: int, gather: Gather) -> Iterator[Rows]:
    """The rows that all ranks draw in each epoch. All ranks stop together, also if one cannot rehearse."""
    own, deadline = _own_passes(loader, batches, endless_draws), time.monotonic() + _MAX_SECONDS
    while True:
        parts, are_late = zip(*gather((next(own, None), time.monotonic() > deadline)), strict=True)
        if any(part is None for part in parts) or not any(map(len, parts)):
            return
        yield np.concatenate(parts)
        if any(are_late):
            return


def _own_passes(loader: Any, batches: int | None, endless_draws: int) -> Iterator[Rows]:
    try:
        sampler = copy_of(_layers(loader)[1], loader.dataset)
        draws = _MAX_DRAWS if stated_length(sampler) else min(endless_draws, _MAX_DRAWS)
        for epoch in itertools.count(1):
            indices = itertools.chain.from_iterable(map(_indices, itertools.islice(sampler, batches)))
            yield _origins(loader.dataset, np.fromiter(itertools.islice(indices, draws), np.int64), {})
            for layer in _layers(sampler):
                if hasattr(layer, "set_epoch"):
                    layer.set_epoch(epoch)
    except Exception:
        logger.debug("cannot rehearse the sampler", exc_info=True)


def _indices(batch: Any) -> Iterator[int]:
    """Numbers the keys of a batch. Without a batch size, a sampler yields either single keys or whole batches."""
    batch = batch.tolist() if hasattr(batch, "tolist") else batch
    for key in batch if isinstance(batch, (list, tuple, range)) else [batch]:
        try:
            yield operator.index(key)
        except TypeError:
            yield from _indices(key) if isinstance(key, list) or hasattr(key, "tolist") else [_hash(key)]


def _origins(dataset: Any, indices: Rows, sources: dict[int, int]) -> Rows:
    """Follows indices through views of other datasets, so that a row has one number however it is reached."""
    indices = np.where(indices < 0, indices + (stated_length(dataset) or 0), indices)
    if isinstance(dataset, Subset) and len(dataset) == len(dataset.indices):
        inner = _indices([dataset.indices[at] for at in indices.tolist()])
        return _origins(dataset.dataset, np.fromiter(inner, np.int64), sources)
    if isinstance(dataset, ConcatDataset) and len(dataset) == dataset.cumulative_sizes[-1]:
        parts = zip(dataset.datasets, itertools.pairwise([0, *dataset.cumulative_sizes]), strict=True)
        return np.concatenate(
            [_origins(one, indices[(a <= indices) & (indices < b)] - a, sources) for one, (a, b) in parts]
        )
    # This is how Hugging Face's datasets keep the result of `select`.
    if hasattr(getattr(dataset, "_indices", None), "column"):
        indices = dataset._indices.column(0).to_numpy().astype(np.int64)[indices]
    return indices + (sources.setdefault(id(dataset), len(sources)) << 40)


def _stream_rows(loader: Any, batches: int | None, samples: int | None, gather: Gather) -> int | None:
    """A stream has no indices, so a copy of it is read. In one that does not end, equal rows count once."""
    # accelerate wraps the site's stream to give each rank a part of it.
    stream = loader.dataset.dataset if type(loader.dataset).__name__ == "IterableDatasetShard" else loader.dataset
    size = _batch_size(loader) or 1
    wanted = batches * size if batches else max(samples or 0, _MIN_STREAM_ROWS)
    rows, has_ended = _read(stream, wanted)
    if has_ended and getattr(loader, "drop_last", False):
        rows = rows[: len(rows) // size * size]
    is_repeating = not has_ended and 2 * len(set(rows)) <= len(rows)
    is_whole = has_ended or (batches is not None and len(rows) == wanted)
    count = len(set(rows)) if is_repeating else len(rows) if is_whole else 0
    counts, parts = zip(*gather((count, set(rows))), strict=True)
    # The ranks may read the same rows or different ones.
    return max(*counts, len(set().union(*parts))) if all(counts) else None


def _read(stream: Any, wanted: int) -> tuple[list[int], bool]:
    """The hashes of a stream's first rows, and whether those are all. There are none if it cannot be read twice."""
    deadline = time.monotonic() + _MAX_SECONDS
    try:
        with random_state_kept():
            rows = [_hash(next(iter(copy_of(stream))))]
        with random_state_kept():
            hashes = map(_hash, copy_of(stream))
            # Otherwise its copies may share a source, from which reading would take the script's rows.
            if next(hashes) != rows[0]:
                return [], False
            for row in hashes:
                if len(rows) == wanted or time.monotonic() > deadline:
                    return rows, False
                rows.append(row)
        return rows, True
    except Exception:
        logger.debug("cannot rehearse the stream", exc_info=True)
        return [], False


def _hash(value: Any) -> int:
    """A hash of a row's or a key's content, which is the same in every process."""
    if isinstance(value, torch.Tensor):
        content = value.detach().cpu().contiguous().reshape(-1).view(torch.uint8).numpy().tobytes()
    elif isinstance(value, (Mapping, list, tuple)):
        parts = value.values() if isinstance(value, Mapping) else value
        content = repr([one if type(one) in (int, float, str) else _hash(one) for one in parts]).encode()
    else:
        content = pickle.dumps(value)
    return int.from_bytes(hashlib.blake2b(content, digest_size=7).digest(), "little")
