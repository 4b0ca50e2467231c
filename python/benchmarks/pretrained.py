"""Fine-tunes a pretrained network at three sites whose classes are skewed: each alone, pooled, and in a real session.

It needs timm. All three use the same script, and the session has the defaults.
"""

import argparse
import copy
import gzip
import json
import re
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy as np
import timm
import torch
import transformers
from torch import nn
from torch.nn import functional
from torch.utils.data import DataLoader, Subset, TensorDataset

import driftless

SITES, BATCH, EPOCHS, TRAINING_ROWS, TEST_ROWS = 3, 32, 5, 1500, 2000
# The share of the gap between the sites alone and pooled training that the session must close.
GOAL = 0.75
DICTIONARY = Path("/usr/share/dictd/gcide.dict.dz")
ENCODER = "sentence-transformers/all-MiniLM-L6-v2"
FIELDS = ["Bot", "Zool", "Med", "Chem", "Anat", "Law", "Naut", "Mus", "Arch", "Min"]

Rows = tuple[torch.Tensor, torch.Tensor]


def digits() -> Rows:
    def read(name: str, header: int) -> torch.Tensor:
        packed = (Path(__file__).parents[1] / "tests/data" / name).read_bytes()
        return torch.tensor(np.frombuffer(gzip.decompress(packed), np.uint8, offset=header))

    pixels = functional.pad(read("t10k-images-idx3-ubyte.gz", 16).view(-1, 1, 28, 28) / 128 - 0.25, [2] * 4)
    return pixels.expand(-1, 3, -1, -1), read("t10k-labels-idx1-ubyte.gz", 8).long()


def definitions() -> Rows:
    """The beginnings of a dictionary's definitions, labelled with the field that it names for them."""
    text = gzip.decompress(DICTIONARY.read_bytes()).decode("latin-1")
    rows = [
        (" ".join(found.split()), label)
        for label, field in enumerate(FIELDS)
        for found in sorted(set(re.findall(rf"\({field}\.?\)\s+([A-Z][^\[\]]{{40,200}})", text)))
    ]
    tokenizer = transformers.AutoTokenizer.from_pretrained(ENCODER)
    tokens = tokenizer([row[0] for row in rows], padding=True, truncation=True, max_length=16, return_tensors="pt")
    return tokens["input_ids"], torch.tensor([row[1] for row in rows])


class Encoder(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.inner = transformers.AutoModelForSequenceClassification.from_pretrained(ENCODER, num_labels=len(FIELDS))

    def forward(self, tokens: torch.Tensor) -> torch.Tensor:
        logits: torch.Tensor = self.inner(tokens, attention_mask=tokens > 0).logits
        return logits


# Each task's rows, its model and its learning rate.
TASKS: dict[str, tuple[Callable[[], Rows], Callable[[], nn.Module], float]] = {
    "resnet": (digits, lambda: timm.create_model("resnet18.a1_in1k", pretrained=True, num_classes=10), 1e-3),
    "encoder": (definitions, Encoder, 1e-4),
}


def split(labels: torch.Tensor, seed: int) -> tuple[list[list[int]], list[int]]:
    """Each class is spread over the sites by a Dirichlet distribution with a concentration of 0.5."""
    random = np.random.default_rng(seed)
    order = random.permutation(len(labels))
    training, test = order[:TRAINING_ROWS], order[TRAINING_ROWS : TRAINING_ROWS + TEST_ROWS]
    bounds = random.dirichlet([0.5] * SITES, 10).cumsum(1)[:, :-1]
    owners = (random.random((TRAINING_ROWS, 1)) > bounds[labels.numpy()[training]]).sum(1)
    return [training[owners == site].tolist() for site in range(SITES)], test.tolist()


class Script:
    def __init__(self, model: nn.Module, rate: float, rows: TensorDataset, own: list[int]) -> None:
        self.model = copy.deepcopy(model).train()
        self.optimizer = torch.optim.AdamW(self.model.parameters(), rate, fused=True)
        self.loader = DataLoader(Subset(rows, own), BATCH, shuffle=True, drop_last=True)

    def train(self, peer: driftless.Peer | None = None) -> nn.Module:
        loader = peer.loader(self.loader) if peer else self.loader
        schedule = torch.optim.lr_scheduler.CosineAnnealingLR(self.optimizer, EPOCHS * len(loader))
        for _ in range(EPOCHS):
            for x, y in loader:
                self.optimizer.zero_grad()
                (loss := functional.cross_entropy(self.model(x), y)).backward()
                self.optimizer.step()
                schedule.step()
                if peer:
                    peer.step(loss)
        return self.model


def session(scripts: list[Script], rows: int) -> tuple[nn.Module, float, float]:
    """The result, and the bytes that a joiner has sent in its updates and keeps on its disk."""

    def train(site: int) -> None:
        script = scripts[site]
        with driftless.join(invitation, script.model, script.optimizer, **nodes[site]) if site else creator as peer:
            script.train(peer)
        assert peer.is_complete

    with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor(SITES) as threads:
        nodes = [{"dir": Path(folder, str(site)), "listen": "127.0.0.1:0", "no_upnp": True} for site in range(SITES)]
        terms = {"dataset_size": rows, "batch_size": BATCH, "epochs": EPOCHS, "private": True, "start_with": SITES}
        creator = driftless.create("pretrained", scripts[0].model, scripts[0].optimizer, **terms, **nodes[0])
        invitation = creator.invitation
        list(threads.map(train, range(SITES)))
        audit = subprocess.check_output(["driftless", "--json", "--dir", nodes[1]["dir"], "audit"])
        disk = sum(file.stat().st_size for file in Path(folder, "1").rglob("*") if file.is_file())
    return scripts[0].model, json.loads(audit.splitlines()[-1])["bytes"], disk


@torch.no_grad()
def accuracy(model: nn.Module, batches: Iterable[Rows]) -> float:
    return 100 * torch.cat([model.eval()(x).argmax(1) == y for x, y in batches]).float().mean().item()


def measure(task: str, seed: int) -> list[float]:
    torch.manual_seed(seed)
    read, load, rate = TASKS[task]
    rows, base = TensorDataset(*read()), load()
    sites, held_out = split(rows.tensors[1], seed)
    test, size = DataLoader(Subset(rows, held_out), 200), 4 * sum(one.numel() for one in base.parameters())
    result, sent, disk = session([Script(base, rate, rows, own) for own in sites], len(sites[0]))
    alone = statistics.mean(accuracy(Script(base, rate, rows, own).train(), test) for own in sites)
    pooled = accuracy(Script(base, rate, rows, [row for own in sites for row in own]).train(), test)
    ours = accuracy(result, test)
    print(f"seed {seed}: Driftless {ours:.1f}, alone {alone:.1f}, pooled {pooled:.1f}", file=sys.stderr)
    return [ours, alone, pooled, (ours - alone) / (pooled - alone), sent / size, disk / size]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("task", choices=TASKS)
    parser.add_argument("--seeds", type=int, nargs="+", default=[1, 2, 3])
    arguments = parser.parse_args()
    torch.set_num_threads(1)
    ours, alone, pooled, closed, sent, disk = np.median([measure(arguments.task, seed) for seed in arguments.seeds], 0)
    print(f"Driftless {ours:.1f}, alone {alone:.1f}, pooled {pooled:.1f}, closed {100 * closed:.0f}%, ", end="")
    print(f"sent {sent:.1f} and stored {disk:.1f} times the model")
    sys.exit("the session closes too little of the gap" if closed < GOAL else 0)


if __name__ == "__main__":
    main()
