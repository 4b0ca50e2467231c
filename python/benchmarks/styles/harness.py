"""Runs a training function as a simulated peer, or as one process that takes as many steps as each of four peers."""

import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch.utils.data import DataLoader

import driftless

PEERS = 4
DATA = Path(__file__).parents[3] / "compute/data"
# Takes the arguments of `driftless.create` after the name, and returns a peer.
Create = Callable[..., Any]


class Alone:
    """Plain PyTorch behind the calls of a peer. Its epochs have a quarter of the steps, and its schedule is whole."""

    def __init__(self, *_: object, dataset_size: int, batch_size: int, epochs: int) -> None:
        self._epoch_steps, self._batch_size = dataset_size // (PEERS * batch_size), batch_size
        self.total_steps, self._taken = epochs * self._epoch_steps, 0
        self._schedules: list[tuple[Any, int]] = []

    def __enter__(self) -> "Alone":
        return self

    def __exit__(self, *_: object) -> None:
        pass

    @property
    def progress(self) -> float:
        return self._taken / self.total_steps

    def schedule(self, scheduler: Any, steps: int) -> None:
        self._schedules.append((scheduler, steps))

    def step(self, _: torch.Tensor) -> None:
        self._taken += 1
        for scheduler, steps in self._schedules:
            while scheduler.last_epoch < min(self._taken * steps // self.total_steps, steps - 1):
                scheduler.step()

    def steps(self) -> range:
        return range(self.total_steps)

    def batches(self, dataset: Any) -> Iterator[Any]:
        loader = DataLoader(dataset, self._batch_size, shuffle=True, drop_last=True)
        passes = (batch for _ in self.steps() for batch in loader)
        return (next(passes) for _ in self.steps())

    def loader(self, loader: DataLoader[Any]) -> Any:
        batches, steps = self.batches(loader.dataset), range(self._epoch_steps)

        class Epochs:
            def __iter__(self) -> Iterator[Any]:
                return (next(batches) for _ in steps)

        return Epochs()


def text() -> tuple[torch.Tensor, torch.Tensor]:
    """The characters of the plays, numbered from 0 to 64, for training and for validation."""
    characters = torch.frombuffer(bytearray((DATA / "tinyshakespeare.txt").read_bytes()), dtype=torch.uint8)
    numbers = characters.unique(return_inverse=True)[1]
    return numbers[:-16_384], numbers[-16_384:]


def digits() -> tuple[torch.Tensor, torch.Tensor]:
    """The 1,797 images of 8 x 8 pixels from 0 to 1, shuffled, and their labels."""
    table = torch.from_numpy(np.loadtxt(DATA / "digits.csv", np.float32, delimiter=",", skiprows=1))
    table = table[torch.randperm(len(table), generator=torch.Generator().manual_seed(0))]
    return table[:, :64].reshape(-1, 1, 8, 8) / 16, table[:, 64].long()


def compare(train: Callable[[Create], float]) -> None:
    """Prints the result of `train`, of which less is better. Peer 0 then also trains alone, from the same seed."""
    me = driftless.simulated_peer()
    if me is None:
        sys.exit("run this with `driftless-sim script`")
    torch.manual_seed(me.seed)
    together = train(lambda *arguments, **options: driftless.create("style", *arguments, **options))
    if me.number == 0:
        torch.manual_seed(me.seed)
        print(f"together {together:.4f} alone {train(Alone):.4f}")
