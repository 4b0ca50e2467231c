"""A regression task with a known solution, and ways to run peers and commands."""

import json
import os
import subprocess
import sys
import threading
from concurrent.futures import Future
from pathlib import Path

import torch
from torch import nn
from torch.utils.data import TensorDataset

import driftless

PYTHON = Path(__file__).parent.parent
WEIGHTS = torch.linspace(-1, 1, 24)


def regression(rows=512, seed=0):
    """Noiseless samples of WEIGHTS, each with its index."""
    x = torch.randn(rows, len(WEIGHTS), generator=torch.Generator().manual_seed(seed))
    return TensorDataset(x, x @ WEIGHTS, torch.arange(rows))


def linear():
    model = nn.Linear(len(WEIGHTS), 1)
    return model, torch.optim.AdamW(model.parameters(), lr=0.02, weight_decay=0)


def create(folder, model, optimizer, **options):
    options = {"dataset_size": 512, "batch_size": 8, "epochs": 1, "seed": 1, **options}
    if options.get("private") and "min_sites" not in options:
        options.setdefault("start_with", 1)
    return driftless.create("test", model, optimizer, dir=folder, **options)


def take_step(peer, model, optimizer, x, y):
    loss = nn.functional.mse_loss(model(x).flatten(), y)
    optimizer.zero_grad()
    loss.backward()
    optimizer.step()
    peer.step(loss)


def train(peer, model, optimizer, dataset, **loader_options):
    """Trains to the end, and returns the indices of the samples."""
    seen = []
    with peer:
        for x, y, indices in peer.batches(dataset, **loader_options):
            optimizer.param_groups[0]["lr"] = 0.02 * (1.02 - peer.progress)
            take_step(peer, model, optimizer, x, y)
            seen += indices.tolist()
    return seen


def in_background(function, *arguments):
    """Like an executor's `submit`, except that a failed test does not wait for the thread."""
    future = Future()

    def run():
        try:
            future.set_result(function(*arguments))
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


def command(folder, *words):
    """The JSON objects that a command prints."""
    done = subprocess.run(["driftless", "--json", "--dir", folder, *map(str, words)], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()]


def python(*arguments, prefix=(), **options):
    """Starts Python with this package on its path."""
    path = os.pathsep.join(str(PYTHON / folder) for folder in ("", "examples", "tests"))
    words = [*prefix, sys.executable, *map(str, arguments)]
    environment = {**os.environ, "PYTHONPATH": path}
    return subprocess.Popen(words, stdout=subprocess.PIPE, text=True, env=environment, **options)


def result_of(process):
    """The words of each `digest` line of an example that must succeed."""
    lines = process.stdout.read().splitlines()
    assert process.wait() == 0
    return [line.split() for line in lines if line.startswith("digest ")]


def contributions(folder):
    """Every counted contribution of stream 0."""
    slots = [slot for block in command(folder, "history") for slot in block.get("closed", [])]
    return [counted for slot in slots if slot["stream"] == 0 for counted in slot["counted"]]
