"""A simulated site whose rows have only some of the features. Its first argument says what it does."""

import os
import subprocess
import sys
import threading
from pathlib import Path

import torch
from helpers import WEIGHTS, regression, take_step

import driftless

mode, me = sys.argv[1], driftless.simulated_peer()
assert sys.argv[2] == f"{me.number} of {me.count}"
dataset = regression(128 * (me.number + 1), seed=me.number)
x, y, _ = dataset.tensors
x *= torch.arange(len(WEIGHTS)) % me.count == me.number
# All weights converge equally fast. Once two sites fitted their rows exactly, the clip would stall the third.
x *= (2 / (me.number + 1)) ** 0.5
y.copy_(x @ WEIGHTS)
model = torch.nn.Linear(len(WEIGHTS), 1)
optimizer = torch.optim.SGD(model.parameters(), lr=0.1)

helper = subprocess.Popen(["sleep", "600"])
with Path("pids").open("a") as pids:
    print(os.getpid(), os.getppid(), helper.pid, file=pids)


def validate():
    with peer.validate() as report, torch.no_grad():
        report(torch.nn.functional.mse_loss(model(x).flatten(), y), samples=len(y), number=me.number)


def wait_forever():
    threading.Event().wait()


options = {"masked": {"secure_aggregation": True}, "patience": {"patience": 2, "maximize": "number"}}.get(mode, {})
if me.number < 2:
    sizes = {"dataset_size": len(dataset), "batch_size": 32, "epochs": 16}
    peer = driftless.create("sites", model, optimizer, private=True, start_with=3, **sizes, **options)
else:
    peer = driftless.join("anything", model, optimizer, privacy_budget=8 if mode == "budget" else None)
with peer:
    for step, (inputs, targets, _) in enumerate(peer.batches(dataset), 1):
        take_step(peer, model, optimizer, inputs, targets)
        if step % 20 == 0:
            validate()
        if step == 50 and me.number == 1 and mode == "raises":
            raise ValueError("row 7 is damaged")
        if step == 50 and me.number == 1 and mode == "hangs":
            wait_forever()
        if peer.progress > 0.4 and me.number < 2 and mode == "ends":
            peer.end()
        if peer.progress > 0.4 and mode == "breaks":
            break
    validate()
print("digest", peer.digest, "sites", peer.metrics.sites)
