"""What every library trains: a small byte-level Transformer on Tiny Shakespeare, with AdamW."""

import argparse
import json
import math
import time
from collections.abc import Iterator
from pathlib import Path

import torch
from torch import nn
from torch.utils.data import TensorDataset

CONTEXT, WIDTH, BATCH, LEARNING_RATE = 64, 96, 8, 5e-3
TEXT = Path(__file__).parents[3] / "compute/data/tinyshakespeare.txt"


class Transformer(nn.Module):
    """Maps rows of CONTEXT + 1 bytes to their mean loss."""

    def __init__(self) -> None:
        super().__init__()
        self.tokens, self.positions = nn.Embedding(128, WIDTH), nn.Parameter(torch.randn(CONTEXT, WIDTH))
        self.layers = nn.ModuleList(
            nn.TransformerEncoderLayer(WIDTH, 4, 4 * WIDTH, 0.0, batch_first=True, norm_first=True) for _ in range(2)
        )
        self.head = nn.Sequential(nn.LayerNorm(WIDTH), nn.Linear(WIDTH, 128))

    def forward(self, rows: torch.Tensor) -> torch.Tensor:
        x, mask = self.tokens(rows[:, :-1]) + self.positions, nn.Transformer.generate_square_subsequent_mask(CONTEXT)
        for layer in self.layers:
            x = layer(x, mask, is_causal=True)
        return nn.functional.cross_entropy(self.head(x).flatten(0, 1), rows[:, 1:].flatten())


class Task:
    """One peer's model, optimizer and data. `settings` comes from run.py."""

    def __init__(self) -> None:
        parser = argparse.ArgumentParser()
        parser.add_argument("settings", type=json.loads)
        self.settings = argparse.Namespace(**parser.parse_args().settings)
        torch.set_num_threads(1)
        torch.manual_seed(self.settings.seed)
        self.model = Transformer()
        self.optimizer = torch.optim.AdamW(self.model.parameters(), LEARNING_RATE, fused=True)
        text = torch.frombuffer(bytearray(TEXT.read_bytes()), dtype=torch.uint8).long()
        split = len(text) * 9 // 10
        self.dataset = TensorDataset(text[:split].unfold(0, CONTEXT + 1, 1))
        self._validation = text[split:].unfold(0, CONTEXT + 1, CONTEXT)
        self._begun: float | None = None
        self._next_step = 0.0

    def _wait_for_peers(self, stage: str) -> None:
        Path(self.settings.folder, f"{stage}-{self.settings.rank}").touch()
        while len(list(Path(self.settings.folder).glob(f"{stage}-*"))) < self.settings.peers:
            time.sleep(0.05)

    def batches(self) -> Iterator[tuple[torch.Tensor, float]]:
        """This peer's batches, each with the fraction of training that is done. All peers begin and end together."""
        self._wait_for_peers("ready")
        torch.manual_seed(1000 * self.settings.seed + self.settings.rank)
        for step in range(self.settings.steps):
            yield self.dataset[torch.randint(len(self.dataset), (BATCH,))][0], step / self.settings.steps
        self._wait_for_peers("trained")

    def backward(self, rows: torch.Tensor, progress: float) -> torch.Tensor:
        """Computes the gradients, and sets the learning rate of a cosine schedule."""
        # Driftless sets its rounds by time, so without a pace the results would depend on the machine's speed.
        time.sleep(max(0, self._next_step - time.monotonic()))
        self._next_step = time.monotonic() + 1 / self.settings.pace
        self._begun = self._begun or time.monotonic()
        self.optimizer.param_groups[0]["lr"] = LEARNING_RATE * (0.55 + 0.45 * math.cos(math.pi * progress))
        self.optimizer.zero_grad()
        loss: torch.Tensor = self.model(rows)
        loss.backward()
        nn.utils.clip_grad_norm_(self.model.parameters(), 1.0)
        return loss

    @torch.no_grad()
    def report(self) -> None:
        seconds = time.monotonic() - (self._begun or 0)
        if self.settings.rank == 0:
            loss = sum(self.model(rows).item() * len(rows) for rows in self._validation.split(64))
            print(json.dumps({"loss": loss / len(self._validation), "seconds": seconds}), flush=True)
        self._wait_for_peers("reported")
