"""A DataLoader for batches whose indices are only known for certain just before they are needed."""

import random
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Any

import torch
from torch.utils.data import DataLoader, Dataset

from driftless._errors import DriftlessError

Indices = tuple[int, ...]
REMEDY = (
    "the session shuffles the samples and sets the batch size. Iterate over your own loader beside `peer.steps(loader)`"
)


def sampler_of(loader: Any) -> Any:
    """The sampler of single indices, inside the wrappers of accelerate too."""
    batches = getattr(loader, "batch_sampler", None)
    while hasattr(batches, "batch_sampler"):
        batches = batches.batch_sampler  # type: ignore[union-attr]
    return getattr(batches, "sampler", None)


def reseed(sampler: Any, seed: int) -> bool:
    """Gives this run an order of its own. Returns False if the sampler does not shuffle."""
    if not getattr(sampler, "shuffle", True):
        return False
    # A sampler may seed its generator anew in each epoch.
    names = [name for name in ("initial_seed", "seed") if isinstance(getattr(sampler, name, None), int)]
    for name in names:
        setattr(sampler, name, seed)
    if hasattr(sampler, "generator"):
        sampler.generator = torch.Generator().manual_seed(seed)
    return bool(names) or hasattr(sampler, "generator")


def options_of(loader: DataLoader[Any]) -> dict[str, Any]:
    """The keywords for a loader that makes the same kind of batches."""
    names = ("num_workers", "collate_fn", "pin_memory", "worker_init_fn", "prefetch_factor", "multiprocessing_context")
    return {name: getattr(loader, name) for name in names}


class Epochs:
    """Stands in for a DataLoader. Each pass over it yields this peer's batches of the session's next epoch."""

    def __init__(
        self, dataset: Any, batch_size: int, length: Callable[[], int], one_pass: Callable[[], Iterator[Any]]
    ) -> None:
        self.dataset, self.batch_size, self._length, self._one_pass = dataset, batch_size, length, one_pass

    def __len__(self) -> int:
        """The batches of an epoch, for all peers together."""
        return self._length()

    def __iter__(self) -> Iterator[Any]:
        return self._one_pass()


class Shuffle:
    """Chooses a site's samples instead of its node, which knows only how many distinct rows the dataset has.

    The node's order follows from the session's seed. With a `secret`, other sites cannot compute this one.
    """

    def __init__(self, length: int, secret: int) -> None:
        self._length, self._secret = length, secret
        self._next: deque[int] = deque()

    def replace(self, indices: list[int], upcoming: list[int]) -> tuple[list[int], list[int]]:
        """As many samples as the node has chosen. Those seed each pass, so all ranks agree."""
        generator = random.Random(hash(tuple(indices)) ^ self._secret)
        while len(self._next) < len(indices) + len(upcoming):
            self._next.extend(generator.sample(range(self._length), self._length))
        return [self._next.popleft() for _ in indices], list(islice(self._next, len(upcoming)))


class _Sampler:
    """Yields the planned batches. It never blocks, since the DataLoader calls it from the training loop."""

    def __init__(self) -> None:
        self.planned: deque[Indices] = deque()
        self.submitted: deque[Indices] = deque()

    def __iter__(self) -> Iterator[list[int]]:
        indices: Indices = ()
        while True:
            indices = self.planned.popleft() if self.planned else indices
            self.submitted.append(indices)
            yield list(indices)


class Loader:
    """Prefetches the batches that probably come next, and discards those that do not."""

    def __init__(self, dataset: Dataset[Any], options: dict[str, Any]) -> None:
        if refused := sorted({"batch_size", "sampler", "batch_sampler", "drop_last"} & options.keys()):
            raise DriftlessError(f"leave out {refused[0]}: {REMEDY}")
        options = {option: value for option, value in options.items() if option != "shuffle"}
        self._sampler = _Sampler()
        self._loader = DataLoader(dataset, batch_sampler=self._sampler, **options)
        if not getattr(self._loader, "in_order", True):
            raise ValueError("in_order=False is not supported: each step must get the samples that it was assigned")
        self._batches: Iterator[Any] | None = None
        self.lookahead: int = self._loader.num_workers * (self._loader.prefetch_factor or 0)

    def skip_seed(self) -> None:
        """Advances the global generator as far as the first batch does, by the seed of the DataLoader's workers."""
        if self._batches is None and self._loader.generator is None:
            torch.empty((), dtype=torch.int64, device="cpu").random_()

    def load(self, wanted: Indices, following: Iterable[Indices]) -> Any:
        sampler = self._sampler
        plan = [wanted, *islice(following, self.lookahead)]
        sampler.planned = deque(indices for indices in plan if indices not in sampler.submitted)
        if self._batches is None:
            self._batches = iter(self._loader)
        while True:
            batch = next(self._batches)
            if sampler.submitted.popleft() == wanted:
                return batch
