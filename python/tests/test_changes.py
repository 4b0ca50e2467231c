"""A session's owner changes the learning rate of a script, and TensorBoard reads a session's curves."""

import json
import subprocess

import pytest
import torch
from helpers import PYTHON, command, create, regression
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator
from torch import nn


def test_the_owner_halves_the_steps_of_a_script_without_its_scheduler_noticing(folders):
    model = nn.Linear(24, 1)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.25)
    steps = []
    with create(folders[0], model, optimizer, epochs=10_000, period=4) as peer:
        for _ in peer.batches(regression()):
            before = model.bias.item()
            optimizer.zero_grad()
            model.bias.sum().backward()
            optimizer.step()
            steps.append(before - model.bias.item())
            peer.step(torch.ones(()))
            if len(steps) == 30:
                assert command(folders[0], "change", "--learning-rate", "50%")[0]["in_effect"]
            if len(steps) == 100:
                break
    assert [steps[29], steps[-1]] == pytest.approx([0.25, 0.125], abs=1e-3)
    assert optimizer.param_groups[0]["lr"] == 0.25


def test_tensorboard_reads_the_losses_that_the_events_report(tmp_path):
    text = PYTHON.parent / "compute/data/tinyshakespeare.txt"
    words = "new plays --model gpt:1-1-16-32 --batch 16 --period 8 --stop-at 150k --listen 127.0.0.1:0 --threads 1"
    words += " --least-step 10000 --no-upnp --json --dir node --tensorboard runs"
    said = subprocess.check_output(["driftless", *words.split(), "--data", text], cwd=tmp_path)
    events = [json.loads(line) for line in said.splitlines()]
    losses = [event["loss"] for event in events if event["event"] in ("validated", "evaluated")]
    (run,) = (tmp_path / "runs").iterdir()
    reader = EventAccumulator(str(run)).Reload()
    assert len(losses) > 1 and losses[-1] < losses[0]
    assert [scalar.value for scalar in reader.Scalars("loss/validation")] == pytest.approx(losses)
    assert reader.Scalars("loss/training")[0].value > losses[-1]
