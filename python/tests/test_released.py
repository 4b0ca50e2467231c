"""Scripts for earlier releases keep working. Add to them, and do not change them."""

import inspect
import pkgutil
import runpy

import pytest
import torch
from helpers import PYTHON, WEIGHTS, linear, regression
from test_examples import MNIST
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

import driftless
from driftless.__main__ import _parser


def test_the_example_of_fad18c7e(folders, monkeypatch, capsys):
    monkeypatch.setattr("sys.argv", ["classifier", *map(str, MNIST), "--dir", str(folders[0]), "--epochs", "1"])
    runpy.run_path(str(PYTHON / "tests/released/fad18c7e_classifier.py"), run_name="__main__")
    # Guessing gives 0.1.
    assert float(capsys.readouterr().out.split()[-1]) > 0.8


def test_a_loop_over_epochs_as_of_e85b8a00(folders):
    dataset, (model, optimizer) = regression(), linear()
    scheduler = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, 6 * 64)
    options = {"dataset_size": 512, "batch_size": 8, "epochs": 6, "seed": 1, "local_buffers": True, "dir": folders[0]}
    with driftless.create("line", model, optimizer, **options) as peer:
        peer.schedule(scheduler)
        loader = peer.loader(DataLoader(dataset, batch_size=8, shuffle=True))
        for _ in range(6):
            for x, y, _ in loader:
                loss = nn.functional.mse_loss(model(x).flatten(), y)
                optimizer.zero_grad()
                loss.backward()
                optimizer.step()
                scheduler.step()
                peer.step(loss)
    assert torch.allclose(model.weight[0], WEIGHTS, atol=0.1)


def test_a_site_that_validates_and_stops_early_as_of_14da2612(folders):
    (x, y, _), (model, optimizer) = regression().tensors, linear()
    model.register_buffer("scale", torch.ones(1))
    options = {"dataset_size": 512, "batch_size": 8, "epochs": 100, "period": 16, "seed": 1, "dir": folders[0]}
    with driftless.create("line", model, optimizer, private=True, shared_buffers=["scale"], **options) as peer:
        for step, _ in enumerate(peer.steps(dataset_size=512)):
            rows = torch.randint(512, (peer.batch_size,))
            loss = nn.functional.mse_loss(model(x[rows]).flatten(), y[rows])
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()
            peer.step(loss=loss)
            if step % 50 == 0:
                with peer.validate() as report, torch.no_grad():
                    loss = nn.functional.mse_loss(model(x).flatten(), y)
                    report(loss, samples=512, accuracy=torch.tensor(0.5))
                if loss < y.var() / 20:
                    peer.end()
    assert peer.is_complete and peer.digest and peer.progress < 0.5 and peer.epoch < 50
    assert nn.functional.mse_loss(model(x).flatten(), y) < y.var() / 10


def create_of_14da2612(
    name,
    model,
    optimizer,
    *,
    dataset_size,
    batch_size,
    epochs=None,
    unfreeze=(),
    local_buffers=False,
    shared_buffers=(),
    **options,
): ...


SIGNATURES_OF_14DA2612 = {
    "create": create_of_14da2612,
    "join": lambda invitation, model, optimizer, *, unfreeze=(), shared_buffers=(), **options: 0,
    "Peer.batches": lambda self, dataset, **loader_options: 0,
    "Peer.close": lambda self: 0,
    "Peer.end": lambda self: 0,
    "Peer.invite": lambda self, **options: 0,
    "Peer.loader": lambda self, loader: 0,
    "Peer.register_for_checkpointing": lambda self, *objects: 0,
    "Peer.schedule": lambda self, scheduler, steps=None: 0,
    "Peer.step": lambda self, loss: 0,
    "Peer.steps": lambda self, dataset_size: 0,
    "Peer.validate": lambda self: 0,
    "Report.__call__": lambda self, loss, *, samples, accuracy=None: 0,
    "callback.DriftlessCallback.create": lambda name, *, private=True, **options: 0,
    "callback.DriftlessCallback.join": lambda invitation, **options: 0,
    "lightning.DriftlessCallback.create": lambda name, *, private=True, **options: 0,
    "lightning.DriftlessCallback.join": lambda invitation, **options: 0,
}
# Only what has been added since.
SIGNATURES_OF_247F8582 = {
    "create": lambda name, model, optimizer, *, dataset_size, batch_size, local=(), drift_correction=True, **options: 0,
    "join": lambda invitation, model, optimizer, *, local=(), **options: 0,
    "Report.__call__": lambda self, loss, *, samples, accuracy=None, **named: 0,
    "simulated_peer": lambda: 0,
}


@pytest.mark.parametrize(("name", "released"), [*SIGNATURES_OF_14DA2612.items(), *SIGNATURES_OF_247F8582.items()])
def test_released_signatures_gain_only_optional_parameters(name, released):
    before = inspect.signature(released).parameters
    now = inspect.signature(pkgutil.resolve_name(f"driftless.{name}")).parameters
    for at, old in enumerate(before.values()):
        assert now[old.name].kind == old.kind and old.default in (old.empty, now[old.name].default)
        assert old.kind != old.POSITIONAL_OR_KEYWORD or list(now)[at] == old.name
    added = (new for new in now.values() if new.name not in before)
    assert all(new.default is not new.empty or new.kind == new.VAR_KEYWORD for new in added)


def test_the_names_of_14da2612():
    assert {"DriftlessError", "Peer", "Report", "create", "join"} <= set(driftless.__all__)
    assert {"batch_size", "epoch", "invitation", "is_complete", "progress", "total_steps"} <= set(dir(driftless.Peer))


def test_the_names_of_247f8582():
    assert {"Metrics", "SimulatedPeer", "simulated_peer"} <= set(driftless.__all__) and hasattr(
        driftless.Peer, "metrics"
    )
    metrics = {"height", "sites", "samples", "loss", "accuracy", "named", "since_best"}
    assert metrics <= set(inspect.signature(driftless.Metrics).parameters)
    assert {"number", "count", "seed"} <= set(inspect.signature(driftless.SimulatedPeer).parameters)


def test_the_command_line_of_247f8582():
    _parser().parse_args(["finetune", "--name=n", "--from=m", "--data=a", "--lora", "--base-bits=4", "--adapters"])


@pytest.mark.parametrize(
    "line",
    [
        "join INVITATION --proxy env --precision float32 --compile",
        "finetune --name n --from m --data a b --column c --lora --epochs 1 --batch 4 --precision bfloat16",
        "finetune --join I --from m --data a --lora 8 --context 64 --learning-rate 1e-4 --out o --no-compile",
    ],
)
def test_the_command_lines_of_14da2612(line):
    _parser().parse_args(f"{line} --dir d --device cpu --tokens-per-pass 64 --precision float16".split())


@pytest.mark.parametrize("page", ["README.md", "docs/organizers/python.md"])
def test_the_first_example_of_the_manual(page, folders):
    code = (PYTHON.parent / page).read_text().split("```python")[1].split("```")[0]
    (x, y, _), (model, optimizer) = regression(4096).tensors, linear()
    names = {"model": model, "optimizer": optimizer, "dataset": TensorDataset(x, y[:, None]), "criterion": nn.MSELoss()}
    exec(code.replace("epochs=3", "epochs=3, dir=folder"), {**names, "driftless": driftless, "folder": folders[0]})
    assert nn.functional.mse_loss(model(x).flatten(), y) < y.var() / 10
