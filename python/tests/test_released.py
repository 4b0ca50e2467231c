"""Scripts for earlier releases keep working. Add to them, and do not change them."""

import runpy

import pytest
import torch
from helpers import PYTHON, WEIGHTS, linear, regression
from test_examples import MNIST
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

import driftless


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


@pytest.mark.parametrize("page", ["README.md", "docs/organizers/python.md"])
def test_the_first_example_of_the_manual(page, folders):
    code = (PYTHON.parent / page).read_text().split("```python")[1].split("```")[0]
    (x, y, _), (model, optimizer) = regression(4096).tensors, linear()
    names = {"model": model, "optimizer": optimizer, "dataset": TensorDataset(x, y[:, None]), "criterion": nn.MSELoss()}
    exec(code.replace("epochs=3", "epochs=3, dir=folder"), {**names, "driftless": driftless, "folder": folders[0]})
    assert nn.functional.mse_loss(model(x).flatten(), y) < y.var() / 10
