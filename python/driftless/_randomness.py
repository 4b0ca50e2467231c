"""Gives a peer random numbers of its own inside its training loop. Scripts usually seed all peers alike."""

import contextlib
import inspect
import pickle
import random
from collections.abc import Callable, Iterator
from typing import Any

import numpy as np
import torch

from driftless._rehearsal import random_state_kept

# The seeds that people choose are below this, and those of the libraries and of `Randomness` are not.
_CHOSEN_SEEDS = 1 << 32


class Randomness:
    """Ranks that had the same seed still have one afterwards, provided that they get the same `seed` here."""

    def __init__(self, seed: int, warn: Callable[[str], None]) -> None:
        self._salts, self._warn = random.Random(seed), warn
        self._watched: dict[str, tuple[Any, bytes]] | None = None

    @contextlib.contextmanager
    def own(self) -> Iterator[None]:
        """Reseeds the global generators for a block. What the script draws outside it, such as a split, stays."""
        with random_state_kept():
            salt = self._salts.getrandbits
            torch.manual_seed(int(torch.randint(1 << 62, (), device="cpu")) ^ salt(62) | 1 << 62)
            np.random.seed(int(np.random.randint(1 << 31)) ^ salt(32))
            random.seed(random.getrandbits(64) ^ salt(64))
            if self._watched is None:
                self._watched = {name: (one, _state(one)) for name, one in _variables() if _may_be_seeded(one)}
            yield

    def check_step(self) -> None:
        """Warns if the latest step may have drawn the same numbers as those of other peers."""
        if torch.initial_seed() < _CHOSEN_SEEDS:
            self._warn(
                "this script sets a seed inside its loop, so peers with the same seed draw the same noise. Seed before "
                "the loop, or within torch.random.fork_rng()"
            )
        while self._watched:
            name, (generator, state) = self._watched.popitem()
            if _state(generator) != state:
                self._warn(
                    f"the loop draws from the generator `{name}`, so peers that seed it alike draw the same numbers. "
                    "Use the global generators, which differ between peers"
                )


def global_state() -> bytes:
    """It changes whenever something is drawn from a global generator."""
    gpu = torch.cuda.get_rng_state().tolist() if torch.cuda.is_initialized() else None
    return pickle.dumps((random.getstate(), np.random.get_state(), torch.get_rng_state().tolist(), gpu))


def _variables() -> Iterator[tuple[str, object]]:
    """Those of the running functions outside this package, and of their modules."""
    frame = inspect.currentframe()
    while frame := frame and frame.f_back:
        if frame.f_globals.get("__package__") != __package__:
            yield from [*frame.f_globals.items(), *frame.f_locals.items()]


def _may_be_seeded(value: Any) -> bool:
    """Whether this is a generator of the script's own, whose seed is not known to come from the system."""
    if type(value) is torch.Generator:
        return value.initial_seed() in (torch.Generator().initial_seed(), value.initial_seed() % _CHOSEN_SEEDS)
    if type(value) is np.random.Generator:
        seed = getattr(getattr(value.bit_generator, "seed_seq", None), "entropy", None)
        return not isinstance(seed, int) or seed < _CHOSEN_SEEDS
    return type(value) in (random.Random, np.random.RandomState)


def _state(generator: Any) -> bytes:
    return pickle.dumps(generator.get_state().tolist() if isinstance(generator, torch.Generator) else generator)
