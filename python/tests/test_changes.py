"""A session's owner changes a script's learning rate or rolls it back, and TensorBoard reads a session's curves."""

import itertools
import json
import subprocess

import pytest
import torch
from helpers import PYTHON, command, create, linear, regression, take_step
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator
from torch import nn

from driftless._optimizers import FreshState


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


def test_a_dropped_update_and_a_rollback_reset_the_optimizer_also_of_an_older_checkpoint(folders):
    def resets(count, at=None, mishap=None):
        """Trains, and returns how far the bias has moved in each step that was the optimizer's first."""
        (model, optimizer), moves, before = linear(), [], []
        optimizer.register_step_pre_hook(lambda *_: before.append(model.bias.item()))

        def note(*_):
            if optimizer.state[model.bias]["step"] == 1:
                moves.append(round(abs(model.bias.item() - before[-1]), 4))

        optimizer.register_step_post_hook(note)
        with create(folders[0], model, optimizer, epochs=10_000, period=4, keep_history=True) as peer:
            for step, (x, y, _) in enumerate(itertools.islice(peer.batches(regression()), count)):
                if step == at:
                    mishap(model)
                take_step(peer, model, optimizer, x, y)
        return moves

    # Adam's first step is as long as the learning rate, and a warm-up begins with a twentieth of that.
    assert resets(100, 60, lambda model: model.weight.data.mul_(2.0**32)) == [0.02, 0.001]
    (checkpoint,) = folders[0].rglob("checkpoint.pt")
    older = checkpoint.read_bytes()
    assert resets(30, 5, lambda _: command(folders[0], "change", "--rollback", 2)) == [0.001]
    assert resets(5) == []
    checkpoint.write_bytes(older)
    assert resets(5) == [0.001]


@pytest.mark.parametrize("kind", ["Adagrad", "AdamW", "NAdam", "Rprop"])
def test_a_reset_optimizer_repeats_its_first_step(kind):
    weight, results = torch.zeros(2, requires_grad=True), []
    optimizer = getattr(torch.optim, kind)([weight])
    fresh = FreshState(optimizer)
    for gradient in (1.0, -1e18, 1.0):
        weight.data.zero_()
        weight.grad = torch.full((2,), gradient)
        optimizer.step()
        results.append(weight.tolist())
        fresh.restore()
    assert results[0] == results[2]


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
