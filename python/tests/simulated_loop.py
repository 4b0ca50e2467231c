"""A seeded script for `driftless-sim`, with each kind of loop. It prints what it has drawn as JSON."""

import json
import random
import sys

import numpy as np
import torch
from torch.utils.data import DataLoader, random_split

import driftless

kind = sys.argv[1]
for seed in (torch.manual_seed, np.random.seed, random.seed):
    seed(7)
model, rows, own = torch.nn.Linear(1, 1), torch.arange(160.0)[:, None], np.random.default_rng(7)
optimizer = torch.optim.SGD(model.parameters(), 0.01)
plateau = torch.optim.lr_scheduler.ReduceLROnPlateau(optimizer, patience=0) if kind == "plateau" else None
options = {"batch_size": 4, "epochs": 6} | ({"no_rate_scaling": True} if kind == "unscaled" else {})
drawn = {"noise": [], "batches": [], "factors": [], "applied": []}

with driftless.create("loops", model, optimizer, dataset_size=len(rows), **options) as peer:
    drawn["split"] = list(random_split(range(20), [10, 10])[0].indices)
    loader = DataLoader(rows, 4, shuffle=True, generator=torch.Generator().manual_seed(7))
    match kind:
        case "loader":
            epochs = peer.loader(loader)
            batches = (batch for epoch in range(6) if torch.manual_seed(epoch) for batch in epochs)
        case "offsets":
            batches = (rows[torch.randint(160, (4,))] for _ in peer.steps())
        case "own loader":
            passes = (batch for _ in range(6) for batch in loader)
            batches = (next(passes) for _ in peer.steps(loader))
        case "in order":
            batches = (rows[step : step + 4] for step, _ in enumerate(peer.steps()))
        case _:
            batches = peer.batches(rows)
    for batch in batches:
        if kind == "reseeds":
            torch.manual_seed(3)
        if kind == "own generator":
            own.random()
        if kind not in ("in order", "plateau"):
            drawn["noise"].append([torch.rand(()).item(), np.random.rand(), random.random()])
        drawn["batches"].append(batch.flatten().tolist())
        # With a gradient of 1, the bias moves by the learning rate that is applied.
        before, model.bias.grad = model.bias.item(), torch.ones(1)
        optimizer.step()
        drawn["applied"].append((before - model.bias.item()) / optimizer.param_groups[0]["lr"])
        drawn["factors"].append(peer.rate_factor)
        peer.step(1.0)
        if plateau:
            plateau.step(1.0)
        if kind == "own plateau rule" and len(drawn["batches"]) == 5:
            optimizer.param_groups[0]["lr"] /= 4
    drawn["later split"] = torch.randperm(20).tolist()
print("drawn", json.dumps(drawn))
