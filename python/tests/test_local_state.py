"""What a script keeps beside the trained parameters follows reruns, overflows and a later end."""

import contextlib
import math
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import torch
from helpers import WEIGHTS, command, create, linear, regression, take_step, train
from safetensors.torch import load_file
from torch import nn

import driftless
from driftless import _parameters
from driftless._checkpoint import Checkpoint
from driftless._group import Group
from driftless._node import Node


@pytest.mark.parametrize("is_large", [False, True])
def test_a_moving_average_survives_an_interruption_and_a_run_after_the_end(folders, tmp_path, monkeypatch, is_large):
    if is_large:
        monkeypatch.setattr(_parameters, "_MOST_REST_BYTES", 0)

    def run(interrupted_at):
        """The average counts the steps, so its right value is known."""
        (model, optimizer), steps = linear(), 0
        model.average = nn.Parameter(torch.zeros(3), requires_grad=False)
        with contextlib.suppress(KeyboardInterrupt), create(folders[0], model, optimizer) as peer:
            for x, y, _ in peer.batches(regression()):
                take_step(peer, model, optimizer, x, y)
                model.average.data.add_(1)
                if (steps := steps + 1) == interrupted_at:
                    raise KeyboardInterrupt
        descriptions.append(peer._member.description)
        return steps, model.average[0].item()

    descriptions = []
    assert run(10) == (10, 10)
    steps, average = run(None)
    assert average == 10 + steps and run(None) == (0, average)
    # On a busy machine, a script attaches before the node has found its session complete.
    end, connect = {"command": "end", "complete": True, "error": None}, Node.connect
    early = Mock(description=descriptions[0], receive=Mock(return_value=end))
    monkeypatch.setattr(Node, "connect", lambda node: connect(node) or early)
    assert run(None) == (0, average)
    command(folders[0], "export", "--out", tmp_path / "out")
    assert load_file(tmp_path / "out/model.safetensors")["average"].tolist() == [average] * 3


def checkpoint_of(folder):
    """A checkpoint without a node, and the dictionaries in which a script can put something into it."""
    (model, optimizer), state = linear(), {}
    checkpoint = Checkpoint(folder, Group(), _parameters.Parameters.of(model, [optimizer], ()), [optimizer])
    checkpoint.others.append(SimpleNamespace(state_dict=lambda: state, load_state_dict=state.update))
    model(WEIGHTS).backward()
    optimizer.step()
    return checkpoint, lambda: {
        "registered": state,
        "state": optimizer.state[model.bias],
        "group": optimizer.param_groups[0],
    }


@pytest.mark.parametrize("place", ["registered", "state", "group"])
def test_a_checkpoint_keeps_a_loss_that_is_part_of_its_graph(tmp_path, place):
    checkpoint, places = checkpoint_of(tmp_path)
    places()[place]["losses"] = losses = [torch.tensor(3.0, requires_grad=True) * 2]
    checkpoint.save()
    losses.clear()
    checkpoint.wait()
    checkpoint, places = checkpoint_of(tmp_path)
    assert checkpoint.load() and places()[place]["losses"] == [6]


def test_state_that_cannot_be_saved_does_not_stop_training(tmp_path, caplog):
    checkpoint, places = checkpoint_of(tmp_path)
    places()["registered"]["function"] = lambda: None
    checkpoint.save()
    checkpoint.wait()
    assert "cannot save" in caplog.text


def test_a_resumed_script_uses_its_new_settings(folders):
    for settings in ({"weight_decay": 0.0, "betas": (0.9, 0.99)}, {"weight_decay": 0.3, "betas": (0.5, 0.9)}):
        model, _ = linear()
        optimizer = torch.optim.AdamW(model.parameters(), **settings)
        with create(folders[0], model, optimizer) as peer:
            take_step(peer, model, optimizer, *next(peer.batches(regression()))[:2])
        assert settings.items() <= optimizer.param_groups[0].items()
    assert optimizer.state[model.weight]["step"] == 2


def test_a_schedule_goes_back_when_the_end_moves(folders):
    (model, optimizer), seen = linear(), []
    with create(folders[0], model, optimizer, epochs=2, period=4) as peer:
        peer.schedule(torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, 1000))
        for x, y, _ in peer.batches(regression()):
            seen.append((peer.progress, optimizer.param_groups[0]["lr"]))
            take_step(peer, model, optimizer, x, y)
            if len(seen) == 80:
                command(folders[0], "change", "--end=2048", "--yes")
    progress, rate = seen[120]
    assert progress < 0.55 and rate == pytest.approx(0.01 * (1 + math.cos(math.pi * progress)), rel=0.01)
    assert (peer.total_steps, peer.epoch) == (256, 3)


def test_adapters_in_bfloat16_are_trained_in_float32(folders):
    from peft import LoraConfig, inject_adapter_in_model

    model = inject_adapter_in_model(
        LoraConfig(r=1, lora_alpha=1, target_modules=["0"]), nn.Sequential(nn.Linear(24, 1, bias=False))
    )
    optimizer = torch.optim.AdamW([one for one in model.bfloat16().parameters() if one.requires_grad], 0.02)
    with create(folders[0], model, optimizer, epochs=3) as peer:
        for x, y, _ in peer.batches(regression()):
            take_step(peer, model, optimizer, x.bfloat16(), y.bfloat16())
    assert [one.dtype for one in model.parameters()] == [torch.bfloat16, torch.float32, torch.float32]
    assert (model(torch.eye(24).bfloat16()).flatten() - WEIGHTS).abs().mean() < 0.2


def test_running_statistics_recover_from_an_overflow(folders):
    model = nn.Sequential(nn.BatchNorm1d(24), nn.Linear(24, 1))
    optimizer = torch.optim.SGD(model.parameters())
    peer = create(folders[0], model, optimizer)
    x, _, _ = next(peer.batches(regression()))
    peer.step(model(x * torch.inf).sum())
    train(peer, model, optimizer, regression())
    assert peer.is_complete and model[0].running_var.isfinite().all()


def test_steps_without_rows_and_an_own_batch_size_get_their_remedies(folders):
    with create(folders[0], *linear(), private=True) as peer:
        with pytest.raises(driftless.DriftlessError, match="DataLoader or its number of rows"):
            peer.steps()
        with pytest.raises(driftless.DriftlessError, match="add up the parts' gradients"):
            driftless.join(peer.invitation, *linear(), batch_size=4, dir=folders[1])
