"""Compares peers that have the defaults with one process and with DDP, for a Transformer and a CNN under AdamW.

Each peer is a process with a node, on a home link with a round trip of 50 ms, and its steps are padded to a tenth of a
second. DDP's four ranks take turns in one process, and their communication is free. It needs root, and python/examples
on the PYTHONPATH.
"""

import argparse
import functools
import math
import multiprocessing
import statistics
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import torch
import torch._dynamo
from delayed_host import become_host
from image_classifier import cnn, read_mnist
from torch import nn
from torch.utils.data import TensorDataset

import driftless

ROOT = Path(__file__).parents[2]
PEERS, CONTEXT, WIDTH, BATCH, STEP_SECONDS = 4, 16, 32, 4, 0.1
HOME = {"up": "20Mbit", "down": "100Mbit", "no_upnp": True}
# The share of DDP's worth that the peers must reach.
GOAL = 0.8
# A run in which DDP is worth less than this is too short to show what peers lose.
MIN_DDP_WORTH = 3


class Transformer(nn.Module):
    """One block of nanoGPT."""

    def __init__(self) -> None:
        super().__init__()
        self.tokens, self.positions = nn.Embedding(128, WIDTH), nn.Parameter(torch.empty(CONTEXT, WIDTH))
        self.norms = nn.ModuleList(nn.LayerNorm(WIDTH, bias=False) for _ in range(3))
        sizes = [(1, 3), (1, 1), (1, 4), (4, 1)]
        self.layers = nn.ModuleList(nn.Linear(a * WIDTH, b * WIDTH, bias=False) for a, b in sizes)
        for matrix in (one for one in self.parameters() if one.dim() == 2):
            nn.init.normal_(matrix, std=0.02)

    def forward(self, tokens: torch.Tensor) -> torch.Tensor:
        (first, second, last), (attend, mix, up, down) = self.norms, self.layers
        x = self.tokens(tokens) + self.positions
        heads = attend(first(x)).view(-1, CONTEXT, 3, 2, WIDTH // 2).permute(2, 0, 3, 1, 4)
        x = x + mix(nn.functional.scaled_dot_product_attention(*heads, is_causal=True).transpose(1, 2).flatten(2))
        x = x + down(nn.functional.gelu(up(second(x))))
        return (last(x) @ self.tokens.weight.T).flatten(0, 1)


@dataclass(frozen=True)
class Run:
    """The script of one process."""

    model: Callable[[], nn.Module]
    dataset: TensorDataset
    validation: TensorDataset
    steps: int
    rate: float = 7e-3
    warmup: float = 0.05
    ranks: int = 1
    seed: int = 0

    def with_seeds(self, count: int) -> list["Run"]:
        return [replace(self, seed=seed) for seed in range(count)]

    def start(self) -> tuple[nn.Module, torch.optim.Optimizer]:
        torch.manual_seed(self.seed)
        model = self.model()
        return model, torch.optim.AdamW(model.parameters(), self.rate, fused=True)

    def step(self, model: nn.Module, optimizer: Any, batch: Iterable[torch.Tensor], progress: float) -> torch.Tensor:
        decay = (1 + math.cos(math.pi * max(0, progress - self.warmup) / (1 - self.warmup))) / 2
        optimizer.param_groups[0]["lr"] = self.rate * min(progress / self.warmup, decay)
        optimizer.zero_grad()
        # As in DDP, BatchNorm sees one rank's samples at a time, and the running statistics are those of one rank.
        buffers = [(buffer, buffer.clone()) for buffer in model.buffers()]
        for x, y in zip(*(part.split(BATCH) for part in batch), strict=True):
            for buffer, earlier in buffers:
                buffer.copy_(earlier)
            loss = nn.functional.cross_entropy(model(x), y.flatten())
            (loss / self.ranks).backward()
        optimizer.step()
        return loss

    @torch.no_grad()
    def loss(self, model: nn.Module) -> float:
        x, y = self.validation.tensors
        return nn.functional.cross_entropy(model.eval()(x), y.flatten()).item()


def tasks() -> dict[str, Run]:
    text = torch.tensor(list((ROOT / "compute/data/tinyshakespeare.txt").read_bytes())).unfold(0, CONTEXT + 1, CONTEXT)
    text = text[torch.randperm(len(text), generator=torch.Generator().manual_seed(0))]
    parts = [TensorDataset(part[:, :-1], part[:, 1:]) for part in (text[4000:], text[:4000])]
    images = read_mnist(*(ROOT / f"python/tests/data/t10k-{name}-ubyte.gz" for name in ("images-idx3", "labels-idx1")))
    return {"transformer": Run(Transformer, *parts, 3000), "cnn": Run(cnn, *images, 500)}


@functools.cache
def alone(run: Run) -> float:
    model, optimizer = run.start()
    batch = run.ranks * BATCH
    order = torch.cat([torch.randperm(len(run.dataset)) for _ in range(run.steps * batch // len(run.dataset) + 1)])
    for step, indices in enumerate(order.split(batch)[: run.steps]):
        run.step(model, optimizer, run.dataset[indices], step / run.steps)
    return run.loss(model)


def tuned(run: Run) -> Run:
    """The best learning rate on this seed, within a factor of 1.5."""
    for factor in (1.5, 1 / 1.5):
        while alone(other := replace(run, rate=float(f"{run.rate * factor:.2g}"))) < alone(run):
            run = other
    return run


def take_part(run: Run, peers: int, rank: int, folder: str, messages: Any) -> None:
    node = {"dir": f"{folder}/{rank}", "listen": f"{become_host(folder, rank, 0.025)}:0", **HOME}
    model, optimizer = run.start()
    size = {"dataset_size": len(run.dataset), "batch_size": BATCH, "stop_at": peers * run.steps * BATCH}
    if rank == 0:
        peer = driftless.create("run", model, optimizer, **size, start_with=peers, **node)
        Path(folder, "invitation").write_text(peer.invitation)
        messages.put(None)
    else:
        peer = driftless.join(Path(folder, "invitation"), model, optimizer, **node)
    starts = []
    with peer:
        for batch in peer.batches(run.dataset):
            starts.append(time.monotonic())
            loss = run.step(model, optimizer, batch, peer.progress)
            time.sleep(max(0, starts[-1] + STEP_SECONDS - time.monotonic()))
            peer.step(loss)
    if rank == 0:
        messages.put((run.loss(model), (starts[-1] - starts[0]) / STEP_SECONDS + 1))


def together(run: Run, peers: int) -> tuple[float, float]:
    """The loss, and the steps that one process would have taken in the same time."""
    context = multiprocessing.get_context("fork")
    with tempfile.TemporaryDirectory() as folder:
        messages = context.Queue()
        processes = [
            context.Process(target=take_part, args=(run, peers, rank, folder, messages)) for rank in range(peers)
        ]
        processes[0].start()
        messages.get(timeout=120)
        for process in processes[1:]:
            process.start()
        result: tuple[float, float] = messages.get(timeout=120 + 5 * run.steps * STEP_SECONDS)
        for process in processes:
            process.join()
    return result


def sessions(run: Run, peers: int, jobs: int, seeds: int) -> tuple[Sequence[float], Sequence[float]]:
    """The losses and the times of `together`, for each seed."""
    with ThreadPoolExecutor(jobs) as pool:
        losses, steps = zip(*pool.map(together, run.with_seeds(seeds), [peers] * seeds), strict=True)
    return losses, steps


def mean_alone(run: Run, seeds: int) -> float:
    return statistics.mean(map(alone, run.with_seeds(seeds)))


def summary(losses: Sequence[float]) -> str:
    return f"{statistics.mean(losses):.4f} ({', '.join(f'{loss:.4f}' for loss in losses)})"


def worth(name: str, run: Run, jobs: int, seeds: int) -> bool:
    """The peers run the script that is best for one process with all their samples."""
    longest = tuned(replace(run, steps=PEERS * run.steps))
    losses, steps = sessions(replace(longest, steps=run.steps), PEERS, jobs, seeds)
    ddp, peers = mean_alone(tuned(replace(longest, steps=run.steps, ranks=PEERS)), seeds), statistics.mean(losses)
    curve = [mean_alone(longest, seeds)]
    while curve[-1] < max(ddp, peers):
        curve.append(mean_alone(tuned(replace(longest, steps=longest.steps >> len(curve))), seeds))
    # The loss is nearly linear in the logarithm of the steps. Nothing counts for more than the longest run.
    of_ddp, of_peers = (PEERS / 2 ** np.interp(loss, curve, range(len(curve))) for loss in (ddp, peers))
    of_peers *= run.steps / statistics.mean(steps)
    print(f"{name}: one process reaches {', '.join(f'{loss:.4f}' for loss in curve)} with 4, 2, ... times the steps")
    print(f"{name}: its best learning rate for the longest run is {longest.rate}, which the peers use")
    print(f"{name}: DDP reaches {ddp:.4f}, and is worth {of_ddp:.2f}")
    print(f"{name}: {PEERS} peers reach {summary(losses)} in the time of {statistics.mean(steps):.0f} steps", end="")
    print(f", and are worth {of_peers:.2f}, which is {of_peers / of_ddp:.0%}", flush=True)
    if of_ddp < MIN_DDP_WORTH:
        print(f"{name}: DDP must be worth {MIN_DDP_WORTH}; give this task more steps")
    return of_ddp >= MIN_DDP_WORTH and of_peers >= GOAL * of_ddp


def stability(name: str, run: Run, jobs: int, seeds: int) -> bool:
    """Two peers against one process, with equal steps each. A rate is stable if half of it is not far better.

    The peers must be ahead with the first seed, and in the mean of all. The Transformer leaves its first plateau at a
    random step, so the seeds of one process differ by as much as DDP gains from a second rank.
    """
    grid = [replace(run, steps=500, rate=rate, warmup=warmup) for rate in (1e-3, 4e-3, 16e-3) for warmup in (0.01, 0.1)]
    stable = [one for one in grid if alone(one) < 1.05 * alone(replace(one, rate=one.rate / 2))]
    is_ahead = bool(stable)
    for one in stable:
        peers, _ = sessions(one, 2, jobs, seeds)
        single = [alone(seeded) for seeded in one.with_seeds(seeds)]
        setting = f"{name}, rate {one.rate}, warm-up {one.warmup:.0%}"
        print(f"{setting}: two peers {summary(peers)}, one process {summary(single)}", flush=True)
        is_ahead &= peers[0] < single[0] and statistics.mean(peers) < statistics.mean(single)
    return is_ahead


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("check", choices=["worth", "stability"])
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--task", choices=["transformer", "cnn"], help="only this one")
    parser.add_argument("--jobs", type=int, default=1, help="sessions at a time; each needs up to a core")
    args = parser.parse_args()
    torch.set_num_threads(1)
    check = worth if args.check == "worth" else stability
    chosen = {name: run for name, run in tasks().items() if args.task in (None, name)}
    if failed := [name for name, run in chosen.items() if not check(name, run, args.jobs, args.seeds)]:
        raise SystemExit(f"the check fails with {' and '.join(failed)}")


if __name__ == "__main__":
    main()
