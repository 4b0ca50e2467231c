"""Compares the default of private scripts with FedAvg and FedProx, on sites whose data differ. It needs flwr.

Each line has the means of the seeds: the accuracy, the worst site's in brackets, and the megabytes of a site's updates.
"""

import argparse
import itertools
import re
import sys
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import cache, partial
from pathlib import Path

import emulated
import numpy as np
import real
import torch
from task import HARDSHIPS, LABEL_SKEWS, SPLITS, Cell, Consortium, Outcome

# In points of accuracy.
EMULATOR_ERROR = 1.5
METHODS: dict[str, Callable[[Cell, Consortium, int], Outcome]] = {
    "real": real.session,
    "masked": partial(real.session, secure_aggregation=True),
    "emulated": emulated.driftless,
    "mixed": emulated.driftless,
    "fedavg": emulated.fedavg,
    "fedprox": partial(emulated.fedavg, proximal=0.1),
}
SEEDS = range(11, 14)
# These runs are unstable, so another CPU's rounding moves a mean of three seeds by up to six points.
MORE_SEEDS = {"two-classes/mlp/sgd/tenfold-rate+20-rounds": range(11, 71)}
# The cells in which real sessions run beside the emulator.
REAL = {
    "two-classes/mlp/sgd": ["real"],
    "two-classes/cnn/adam": ["real"],
    "two-classes/mlp/adam/20-rounds": ["real", "masked"],
}


def cells() -> Iterator[Cell]:
    for model, optimizer in itertools.product(("mlp", "cnn"), ("adam", "sgd")):
        yield from (Cell(split, model, optimizer) for split in SPLITS)
        yield from (Cell("two-classes", model, optimizer, hardship) for hardship in HARDSHIPS)


def methods_of(cell: Cell) -> list[str]:
    methods = ["emulated", "fedavg"] + ["fedprox"] * (not cell.hardship)
    if cell.split in LABEL_SKEWS and not cell.hardship:
        methods.append("mixed")
    return methods + REAL.get(str(cell), [])


@cache
def mean(method: str, cell: Cell, folder: Path, seeds: range) -> Outcome:
    # The baselines always have 20 rounds.
    if method.startswith("fed") and "20-rounds" in cell.hardship:
        return mean(method, replace(cell, hardship=cell.hardship.removesuffix("20-rounds").rstrip("+")), folder, seeds)
    runs = [METHODS[method](cell, Consortium(folder, cell.split, seed, method == "mixed"), seed) for seed in seeds]
    return Outcome(*np.mean(runs, axis=0))


def disagreements(outcomes: dict[str, Outcome]) -> Iterator[str]:
    for name in sorted(outcomes.keys() & {"real", "masked"}):
        if abs(outcomes[name].accuracy - outcomes["emulated"].accuracy) > EMULATOR_ERROR:
            yield f"the emulator disagrees with {name}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="a folder with the t10k files of MNIST or Fashion-MNIST")
    parser.add_argument("--cells", default="", help="a regular expression for the cells' names")
    arguments, missed = parser.parse_args(), []
    torch.set_num_threads(1)
    torch.set_flush_denormal(True)
    for cell in (cell for cell in cells() if re.search(arguments.cells, str(cell))):
        seeds = MORE_SEEDS.get(str(cell), SEEDS)
        outcomes = {method: mean(method, cell, arguments.folder, seeds) for method in methods_of(cell)}
        for method, one in outcomes.items():
            print(f"{cell} {method}: {one.accuracy:.1f} ({one.worst_site:.1f}), {one.megabytes:.2f} MB", flush=True)
        missed += [f"{cell}: {miss}" for miss in disagreements(outcomes)]
    sys.exit("; ".join(missed) or 0)


if __name__ == "__main__":
    main()
