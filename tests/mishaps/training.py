"""A user's PyTorch script. At the session's end, it writes what it has measured to `nN.result`."""

import json
import signal
import sys
import time
from pathlib import Path
from typing import Any

import torch
from torch import nn
from torch.utils.data import TensorDataset

import driftless

from .kinds import MOST_SITES, ROWS

FEATURES, CLASSES = 8, 3
VALIDATE_EVERY = 5


def rows(seed: int, without_class: int = -1) -> TensorDataset:
    features = torch.randn(4 * ROWS, FEATURES, generator=torch.Generator().manual_seed(seed))
    labels = features[:, :CLASSES].argmax(1)
    kept = labels != without_class
    return TensorDataset(features[kept][:ROWS], labels[kept][:ROWS])


@torch.no_grad()
def loss_on(model: nn.Module, dataset: TensorDataset) -> float:
    features, labels = dataset.tensors
    return nn.functional.cross_entropy(model(features), labels).item()


def open_peer(words: list[str], model: nn.Module, optimizer: torch.optim.Optimizer) -> driftless.Peer:
    """Does what `driftless new` or `driftless join` would do with these words."""
    command, name, *flags = words
    pairs = (flag.removeprefix("--").partition("=") for flag in flags)
    options: dict[str, Any] = {key.replace("-", "_"): value or True for key, _, value in pairs}
    options["shared_buffers"] = list(dict(model.named_buffers()))
    if command == "new":
        return driftless.create(name, model, optimizer, dataset_size=ROWS, batch_size=16, **options)
    return driftless.join(name, model, optimizer, **options)


def train(number: int, step: float, is_site: bool, words: list[str]) -> None:
    torch.set_num_threads(1)
    torch.manual_seed(0)
    model = nn.Sequential(nn.Linear(FEATURES, 16), nn.ReLU(), head := nn.Linear(16, CLASSES))
    optimizer = torch.optim.AdamW(model.parameters(), 0.01)
    # Each row has a counter that the sites average, so an update has a marker for each row that it covers.
    markers = torch.zeros(MOST_SITES, ROWS)
    model.register_buffer("markers", markers if is_site else None)
    # Each site lacks one class, which is what the drift correction is for.
    dataset, held_out = rows(number, number % CLASSES) if is_site else rows(0), rows(100 + number * is_site)
    first, flip = loss_on(model, held_out), Path(f"n{number}.flip")

    with open_peer([*words, f"--dir=n{number}"], model, optimizer) as peer:
        Path(f"n{number}.attached").touch()
        numbered = TensorDataset(*dataset.tensors, torch.arange(ROWS))
        for taken, (features, labels, numbers) in enumerate(peer.batches(numbered), 1):
            markers[number, numbers] += 1
            if flip.exists():
                head.weight.data[0] *= 2.0**32
                flip.unlink(missing_ok=True)
            loss = nn.functional.cross_entropy(model(features), labels)
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()
            time.sleep(step)
            peer.step(loss)
            if taken % VALIDATE_EVERY == 0:
                with peer.validate() as report:
                    report(loss_on(model, held_out), samples=ROWS)

    if peer.is_complete:
        moment = max((state["exp_avg_sq"].max().item() for state in optimizer.state.values() if state), default=0)
        result = {"digest": peer.digest, "losses": [first, loss_on(model, held_out)], "second_moment": moment}
        Path(f"n{number}.result").write_text(json.dumps(result))


def main(number: int, step: float, is_site: bool, words: list[str]) -> None:
    # A background job of a shell would ignore Ctrl-C.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        train(number, step, is_site, words)
    except KeyboardInterrupt:
        pass
    except (driftless.DriftlessError, OSError) as error:
        sys.exit(f"error: {error}")
