"""Data in raw units: secure aggregation keeps its values or names the tensor, and a model card gives coefficients."""

import json

import numpy as np
import onnxruntime
import pytest
import torch
from helpers import command, create, in_background, linear, regression, take_step
from torch import nn

import driftless
from driftless import DriftlessError


def start_masked(folders, sites, run, **own):
    options = {"private": True, "secure_aggregation": True, "start_with": 3, "period": 16, "dataset_size": 256}
    peers = [create(folders[0], *sites[0], **options, **own)]
    peers += [driftless.join(peers[0].invitation, *sites[at], dir=folders[at], **own) for at in (1, 2)]
    return [in_background(run, peers[at], *sites[at], at + 1) for at in range(3)]


def test_masked_statistics_are_the_weighted_mean_at_any_scale(folders):
    x = torch.tensor([[-1.0], [1.0]]).repeat(4, 1) * torch.tensor([1e-9, 1, 2e4, 1e7, 1e12])

    def run(peer, model, optimizer, size):
        with peer:
            for _, y, _ in peer.batches(regression(256 * size)):
                # These targets give gradients of about a million.
                take_step(peer, model, optimizer, size * x, 1e6 * y)
        return model[0].running_var

    models = [nn.Sequential(nn.BatchNorm1d(5, momentum=1), nn.Linear(5, 1)) for _ in folders]
    sites = [(model, torch.optim.Adam(model.parameters())) for model in models]
    for site in start_masked(folders, sites, run, shared_buffers=["0.running_mean", "0.running_var"]):
        # The sites have 1, 2 and 3 shares of the rows, and 1, 4 and 9 times the variance.
        torch.testing.assert_close(site.result(), 6 * x.var(0), rtol=1e-5, atol=0)
    command(folders[1], "verify")


def test_a_weight_that_masks_cannot_represent_stops_the_script_with_its_name(folders):
    def run(peer, model, optimizer, _):
        with peer:
            for x, y, _ in peer.batches(regression(256)):
                model.weight.data[0, 3] += 100
                take_step(peer, model, optimizer, x, y)

    sites = start_masked(folders, [linear() for _ in folders], run)
    with pytest.raises(DriftlessError, match=r'"weight" has a value of 1\.\d+e3, .* at most 1\.024e3'):
        sites[0].result()


def test_the_cards_coefficients_are_those_of_the_model_and_near_the_maximum_likelihood(folders, tmp_path):
    random = np.random.default_rng(1)
    age, income = random.normal([[60], [5e4]], [[10], [2e4]], (2, 3000)).round(1)
    smoker = random.choice(["former", "never"], 3000)
    design = np.stack([np.ones(3000), age, income, smoker == "never"], 1)
    died = design @ [-3, 0.1, -5e-5, -1.5] > random.logistic(size=3000)
    rows = [("age", "income", "smoker", "died"), *zip(age, income, smoker, died.astype(int), strict=True)]
    data, out = tmp_path / "own.csv", tmp_path / "model"
    data.write_text("".join(",".join(map(str, row)) + "\n" for row in rows))
    flags = ["--private", "--min-sites=1", "--model=linear", "--epochs=4", "--seed=1"]
    command(folders[0], "new", "t", *flags, f"--data={data}")
    command(folders[0], "export", "t", "--out", out)

    [equation] = json.loads((out / "model.json").read_text())["coefficients"]
    found = [equation["intercept"], *(term["coefficient"] for term in equation["terms"])]
    inputs = {"age": np.float32(age), "income": np.float32(income), "smoker": smoker.astype(object)}
    inputs = {name: column[:, None] for name, column in inputs.items()}
    [risks] = onnxruntime.InferenceSession(out / "model.onnx").run(["probabilities"], inputs)
    np.testing.assert_allclose(design @ found, np.log(risks[:, 1] / risks[:, 0]), atol=1e-4)

    # Newton's method
    fit = np.zeros(4)
    for _ in range(10):
        risk = 1 / (1 + np.exp(-design @ fit))
        covariance = np.linalg.inv(design.T * risk * (1 - risk) @ design)
        fit += covariance @ design.T @ (died - risk)
    assert (abs(found - fit) < 2 * np.sqrt(covariance.diagonal())).all(), (found, fit)
    card = (out / "README.md").read_text("utf-8")
    assert f"| smoker | never against former | {found[3]:.5f} | {np.exp(found[3]):.6f} |" in card
