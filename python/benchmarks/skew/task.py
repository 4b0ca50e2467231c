"""Five sites that share 8,000 images of 14 by 14 pixels, their models, and the accuracy on 2,000 other images."""

import gzip
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import NamedTuple

import numpy as np
import torch
from torch import nn
from torch.nn import functional

SITES, BATCH, EPOCHS, TRAINING_ROWS = 5, 64, 20, 8000
LABEL_SKEWS = ("dirichlet", "two-classes")
SPLITS = (*LABEL_SKEWS, "sizes", "shift", "equal")
HARDSHIPS = ("tenfold-rate", "20-rounds", "absent-site", "tenfold-rate+20-rounds")

Rows = tuple[torch.Tensor, torch.Tensor]


class Outcome(NamedTuple):
    accuracy: float
    worst_site: float
    # The updates of one site, each counted once.
    megabytes: float


@dataclass(frozen=True)
class Cell:
    split: str
    model: str
    optimizer: str
    hardship: str = ""

    def __str__(self) -> str:
        return "/".join(filter(None, (self.split, self.model, self.optimizer, self.hardship)))

    def new_model(self, seed: int) -> nn.Module:
        torch.manual_seed(seed)
        if self.model == "mlp":
            return nn.Sequential(nn.Flatten(), nn.Linear(196, 64), nn.ReLU(), nn.Linear(64, 10))
        first = nn.Conv2d(1, 16, 6, stride=4, bias=False), nn.BatchNorm2d(16), nn.ReLU(), nn.Flatten()
        second = nn.Linear(144, 32, bias=False), nn.BatchNorm1d(32), nn.ReLU()
        return nn.Sequential(*first, *second, nn.Linear(32, 10))

    def new_optimizer(self, parameters: Iterable[torch.Tensor]) -> torch.optim.Optimizer:
        factor = 10 if "tenfold-rate" in self.hardship else 1
        if self.optimizer == "adam":
            return torch.optim.Adam(parameters, 0.001 * factor, fused=True)
        return torch.optim.SGD(parameters, 0.01 * factor, momentum=0.9, fused=True)

    def present(self, epoch: int) -> list[int]:
        return [site for site in range(SITES) if not (self.hardship == "absent-site" and site == 1 and epoch % 3 == 0)]


@cache
def images(folder: Path) -> Rows:
    def read(name: str, header: int) -> torch.Tensor:
        return torch.tensor(np.frombuffer(gzip.decompress((folder / name).read_bytes()), np.uint8, offset=header))

    pixels = functional.avg_pool2d(read("t10k-images-idx3-ubyte.gz", 16).view(-1, 1, 28, 28).float(), 2)
    return (pixels - pixels.mean()) / pixels.std(), read("t10k-labels-idx1-ubyte.gz", 8).long()


def owners(split: str, labels: np.ndarray, random: np.random.Generator) -> np.ndarray:
    """The site of each row."""
    if split == "two-classes":
        return labels // 2
    while split == "dirichlet":
        bounds = random.dirichlet([0.1] * SITES, 10).cumsum(1)[:, :-1]
        sites = (random.random((len(labels), 1)) > bounds[labels]).sum(1)
        if np.bincount(sites, minlength=SITES).min() > 200:
            return sites
    sizes = np.array([1, 2, 4, 8, 30] if split == "sizes" else [1] * SITES)
    return random.choice(SITES, len(labels), p=sizes / sizes.sum())


def shifted(pixels: torch.Tensor, site: int, seed: int) -> torch.Tensor:
    """Each site has another scanner: a plain, a bright, a faint, a noisy and a blurred one."""
    noise = torch.randn(pixels.shape, generator=torch.Generator().manual_seed(seed))
    return [pixels, pixels + 1, pixels / 2, pixels + noise / 2, functional.avg_pool2d(pixels, 3, 1, 1)][site]


class Consortium:
    def __init__(self, folder: Path, split: str, seed: int, is_mixed: bool = False) -> None:
        """If it `is_mixed`, the sites have the same numbers of rows, but random ones."""
        (pixels, labels), random = images(folder), np.random.default_rng(seed)
        owner, order = owners(split, labels.numpy(), random), random.permutation(len(labels))
        training, test = order[:TRAINING_ROWS], order[TRAINING_ROWS:]
        if is_mixed:
            owner[training] = random.permutation(owner[training])

        def rows(among: np.ndarray, site: int) -> Rows:
            own = among[owner[among] == site]
            return shifted(pixels[own], site * (split == "shift"), seed + len(among)), labels[own]

        self.sites, self.tests = ([rows(among, site) for site in range(SITES)] for among in (training, test))

    @torch.no_grad()
    def outcome(self, model: nn.Module, sent_bytes: float) -> Outcome:
        hits = [100.0 * (model.eval()(x).argmax(1) == y) for x, y in self.tests]
        return Outcome(torch.cat(hits).mean().item(), min(one.mean().item() for one in hits), sent_bytes / 1e6)
