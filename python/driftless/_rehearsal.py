"""Runs a script's sampler or stream ahead of time, on a copy, so that the script draws what it would have drawn."""

import contextlib
import io
import pickle
import random
import threading
from collections.abc import Iterator
from types import FunctionType, ModuleType
from typing import Any

import numpy as np
import torch
from torch.utils.data import Dataset, IterableDataset

# An array above this size is taken for data, which drawing from it does not change.
_MAX_COPIED_BYTES = 1 << 26
_NOT_COPIED = (type, FunctionType, ModuleType, torch.nn.Module, type(threading.Lock()), type(threading.RLock()))


def copy_of(source: Any, dataset: object = None) -> Any:
    """A deep copy that shares the `dataset`, models and trainers. It fails if `source` holds a generator or a file."""
    shared: list[object] = []

    class Writer(pickle.Pickler):
        def persistent_id(self, value: Any) -> int | None:
            if type(value) in (int, float, str) or value is None:
                return None
            if value is dataset or _is_shared(value):
                shared.append(value)
                return len(shared) - 1
            if hasattr(type(value), "__del__"):
                raise TypeError(f"a copy of a {type(value).__name__} could release what the original still needs")
            return None

    class Reader(pickle.Unpickler):
        def persistent_load(self, index: int) -> object:
            return shared[index]

    file = io.BytesIO()
    Writer(file).dump(source)
    file.seek(0)
    return Reader(file).load()


def _is_shared(value: object) -> bool:
    if isinstance(value, (torch.Tensor, np.ndarray)):
        return value.nbytes > _MAX_COPIED_BYTES
    if isinstance(value, Dataset):
        # Lightning distributes a sampler by wrapping it in a Dataset.
        return not isinstance(value, IterableDataset) and not hasattr(value, "_sampler")
    # Hugging Face's Dataset and the frameworks' trainers are known by their names, as they may not be installed.
    name = type(value).__name__
    return isinstance(value, _NOT_COPIED) or name.endswith("Trainer") or name == "Dataset"


@contextlib.contextmanager
def random_state_kept() -> Iterator[None]:
    """Restores the global generators of Python, NumPy and PyTorch afterwards."""
    python, numpy = random.getstate(), np.random.get_state()
    try:
        with torch.random.fork_rng([torch.cuda.current_device()] if torch.cuda.is_initialized() else []):
            yield
    finally:
        random.setstate(python)
        np.random.set_state(numpy)
