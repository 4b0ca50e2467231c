"""Compares four peers with one process that takes twice as many steps as each of them, on a Transformer and a CNN.

The peers are threads of this process, each with a node of its own. It needs python/examples on the PYTHONPATH.
"""

import argparse
import json
import math
import statistics
import tempfile
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch
from image_classifier import cnn, read_mnist
from torch import nn
from torch.utils.data import TensorDataset

import driftless

ROOT = Path(__file__).parents[2]
PEERS, CONTEXT, WIDTH, BATCH = 4, 32, 48, 8


class Transformer(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.tokens, self.positions = nn.Embedding(128, WIDTH), nn.Parameter(torch.randn(CONTEXT, WIDTH))
        self.layer = nn.TransformerEncoderLayer(WIDTH, 4, 4 * WIDTH, 0.0, batch_first=True, norm_first=True)
        self.head = nn.Sequential(nn.LayerNorm(WIDTH), nn.Linear(WIDTH, 128))

    def forward(self, tokens: torch.Tensor) -> torch.Tensor:
        mask = nn.Transformer.generate_square_subsequent_mask(CONTEXT)
        return self.head(self.layer(self.tokens(tokens) + self.positions, mask, is_causal=True)).transpose(1, 2)


@dataclass(frozen=True)
class Task:
    model: Callable[[], nn.Module]
    dataset: TensorDataset
    validation: TensorDataset
    learning_rate: float
    # Of each peer.
    steps: int

    def start(self, seed: int) -> tuple[nn.Module, torch.optim.Optimizer]:
        torch.manual_seed(seed)
        model = self.model()
        return model, torch.optim.AdamW(model.parameters(), self.learning_rate)

    def step(self, model: nn.Module, optimizer: Any, batch: Iterable[torch.Tensor], progress: float) -> torch.Tensor:
        x, y = batch
        optimizer.param_groups[0]["lr"] = self.learning_rate * (1 + math.cos(math.pi * progress)) / 2
        loss = nn.functional.cross_entropy(model(x), y)
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
        return loss

    @torch.no_grad()
    def loss(self, model: nn.Module) -> float:
        x, y = self.validation.tensors
        return nn.functional.cross_entropy(model.eval()(x), y).item()


def tasks(rate_factor: float) -> dict[str, Task]:
    text = torch.tensor(list((ROOT / "compute/data/tinyshakespeare.txt").read_bytes())).unfold(0, CONTEXT + 1, CONTEXT)
    parts = [TensorDataset(part[:, :-1], part[:, 1:]) for part in (text[:-2000], text[-2000:])]
    images = read_mnist(*(ROOT / f"python/tests/data/t10k-{name}-ubyte.gz" for name in ("images-idx3", "labels-idx1")))
    return {
        "transformer": Task(Transformer, *parts, 3e-3 * rate_factor, 400),
        "cnn": Task(cnn, *images, 3e-3 * rate_factor, 200),
    }


def alone(task: Task, seed: int, steps: int) -> float:
    model, optimizer = task.start(seed)
    for step, indices in enumerate(torch.randperm(len(task.dataset)).repeat(2).split(BATCH)[:steps]):
        task.step(model, optimizer, task.dataset[indices], step / steps)
    return task.loss(model)


def together(task: Task, seed: int, options: dict[str, Any]) -> float:
    def train(peer: driftless.Peer, model: nn.Module, optimizer: torch.optim.Optimizer) -> None:
        with peer:
            for batch in peer.batches(task.dataset):
                peer.step(task.step(model, optimizer, batch, peer.progress))

    with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor(PEERS) as pool:
        nodes = [{"dir": f"{folder}/{rank}", "listen": "127.0.0.1:0", "no_upnp": True} for rank in range(PEERS)]
        models = [task.start(seed) for _ in nodes]
        size = {"dataset_size": len(task.dataset), "batch_size": BATCH, "stop_at": PEERS * task.steps * BATCH}
        peers = [driftless.create("run", *models[0], **size, start_with=PEERS, **nodes[0], **options)]
        peers += [driftless.join(peers[0].invitation, *models[rank], **nodes[rank]) for rank in range(1, PEERS)]
        list(pool.map(train, peers, *zip(*models, strict=True)))
    return task.loss(models[0][0])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--options", type=json.loads, default={}, help="keywords of `create`, as JSON")
    parser.add_argument("--rate-factor", type=float, default=1, help="scales the learning rate of both sides")
    args = parser.parse_args()
    torch.set_num_threads(1)
    behind = []
    for name, task in tasks(args.rate_factor).items():
        runs = [(together(task, seed, args.options), alone(task, seed, 2 * task.steps)) for seed in range(args.seeds)]
        peers, process = map(statistics.mean, zip(*runs, strict=True))
        print(f"{name}: {PEERS} peers {peers:.3f}, one process with twice their steps {process:.3f}", flush=True)
        behind += [name] * (peers >= process)
    if behind:
        raise SystemExit(f"the peers are behind with {' and '.join(behind)}")


if __name__ == "__main__":
    main()
