"""A DataLoader for batches whose indices are only known for certain just before they are needed."""

from collections import deque
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any

from torch.utils.data import DataLoader, Dataset

Indices = tuple[int, ...]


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
        self._sampler = _Sampler()
        self._loader = DataLoader(dataset, batch_sampler=self._sampler, **options)
        if not getattr(self._loader, "in_order", True):
            raise ValueError("in_order=False is not supported: each step must get the samples that it was assigned")
        self._batches: Iterator[Any] | None = None
        self.lookahead: int = self._loader.num_workers * (self._loader.prefetch_factor or 0)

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
