"""A training script for the dashboard's test. It reports a metric of its own, and trains until its node stops."""

import sys
from typing import Any

import torch

import driftless

model = torch.nn.Linear(4, 1)
optimizer = torch.optim.SGD(model.parameters(), lr=0.01)
dataset = torch.utils.data.TensorDataset(torch.eye(4).repeat(16, 1))
options: dict[str, Any] = {"dataset_size": 64, "batch_size": 8, "epochs": 10**7, "period": 100, "listen": "127.0.0.1:0"}
with driftless.create("own", model, optimizer, dir=sys.argv[1], **options) as peer:
    print('{"event": "founded"}', flush=True)
    for step, (inputs,) in enumerate(peer.batches(dataset)):
        loss = model(inputs).square().mean()
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
        peer.step(loss)
        if step % 500 == 499:
            with peer.validate() as report:
                report(0.5, samples=64, dice=0.75)
