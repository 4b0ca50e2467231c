"""Checks that each method's defaults gain from peers, on the kind of task that its paper is about.

The measure is the final validation loss of simulated sessions that take the same time. A trial finds the tokens that a
crowd gets counted in that time. Its sessions have that length, so each ends with its whole learning rate schedule.
"""

import argparse
import csv
import json
import statistics
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

from findings import Figure, Findings, figures_and_failures, within
from needs import ROOT

SEEDS = (1, 2, 3)
# Slow or late peers may raise the loss by this share of itself, or of its fall during training if that is less.
MAX_COST = 0.05
# A session ends with a round, and so not exactly on time.
TIME_TOLERANCE = 0.05
STEP_MS = 100


class Task(NamedTuple):
    fields: str
    seconds: int
    is_shared: bool = True


TEXT = f"data = '{ROOT}/compute/data/tinyshakespeare.txt'\nvalidation-windows = 1000\n"
DIGITS = f"data = '{ROOT}/compute/data/digits.csv'\n"
PRETRAINING = Task(TEXT + "model = 'gpt:1-2-16-16'", 100)
FINE_TUNING = TEXT + f"from = '{ROOT}/simulations/models/dictionary'\ncontext = 16\nbatch = 2"
TASKS = {
    "streaming-diloco": PRETRAINING,
    "co2": PRETRAINING,
    "ef21": Task(DIGITS + "model = 'logistic'", 600),
    "spsa": Task(FINE_TUNING, 150),
    "fzoo": Task(FINE_TUNING, 90),
    "fedcompass": Task(DIGITS + "split = { dirichlet = 0.5 }", 400, is_shared=False),
}


def crowds(task: Task) -> dict[str, str]:
    """The peers beside the creator, for each column of the table."""

    def three(step_ms: int = STEP_MS, start: int = 0) -> str:
        return f"[[peers]]\ncount = 3\nrole = 'contributor'\nstep = '{step_ms}ms'\nstart = '{start}s'\n"

    together = {"four": three(), "slow": three(10 * STEP_MS), "late": three(start=task.seconds // 2)}
    if task.is_shared:
        return {"one": "", **together, "half speed": three(2 * STEP_MS)}
    # A lone site lacks the rows of the others, which come only after the end.
    return {"one": three(start=2 * task.seconds), **together, "pooled": ""}


def simulate(method: str, others: str, seed: int, length: str) -> Any:
    """The summary of a run, whose `seconds` are those of the block that counted its last tokens."""
    scenario = (
        f"name = 'x'\nseed = {seed}\nmethod = '{method}'\nforecast = false\nvalidate-every = '1h'\n{length}\n"
        f"{TASKS[method].fields}\n[network]\nlatency = '20ms'\n"
        f"[[peers]]\nrole = 'voter'\nstep = '{STEP_MS}ms'\n{others}"
    )
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "x.toml").write_text(scenario)
        printed = subprocess.check_output(["driftless-sim", "run", "x.toml", "--json", "--out=out"], cwd=folder)
        summary = json.loads(printed.splitlines()[-1])
        with Path(folder, "out/heights.csv").open() as file:
            last = next(row for row in csv.DictReader(file) if int(row["tokens"]) == summary["tokens"])
    return summary | {"seconds": float(last["seconds"])}


def check(method: str, seeds: Sequence[int] = SEEDS) -> Findings:
    task, losses = TASKS[method], {}
    for crowd, others in crowds(task).items():
        trial = simulate(method, others, seeds[0], f"duration = '{task.seconds}s'")
        # The trial's last block comes up to a round before its end.
        tokens = round(trial["tokens"] * task.seconds / trial["seconds"])
        runs = [simulate(method, others, seed, f"tokens = {tokens}") for seed in seeds]
        losses[crowd] = [run["validation_loss"] for run in runs]
        print(f"{method}, {crowd}: losses", *(f"{loss:.4f}" for loss in losses[crowd]), flush=True)
        yield Figure(crowd, statistics.fmean(losses[crowd]))
        time = statistics.fmean(run["seconds"] for run in runs) / task.seconds
        yield from within(f"{crowd} time", time, 1 - TIME_TOLERANCE, 1 + TIME_TOLERANCE)
    if any(four >= one for four, one in zip(losses["four"], losses["one"], strict=True)):
        yield "four peers do not beat one with every seed"
    untrained, alone = trial["validation"][0]["loss"], statistics.fmean(losses["one"])
    yield Figure("untrained", untrained)
    for crowd in ("slow", "late") if task.is_shared else ():
        most = alone + MAX_COST * min(alone, untrained - alone)
        yield from within(crowd, statistics.fmean(losses[crowd]), 0, most)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("method", choices=TASKS)
    parser.add_argument("seeds", nargs="*", type=int, default=SEEDS, help="[default: 1 2 3]")
    args = parser.parse_args()
    figures, failures = figures_and_failures(check(args.method, args.seeds))
    print(figures)
    raise SystemExit("\n".join(failures) or None)


if __name__ == "__main__":
    main()
