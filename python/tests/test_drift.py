"""The correction of drift between sites whose data differ, and what of it leaves a site."""

import copy
import itertools
import subprocess
import threading

import opacus
import pytest
import torch
from helpers import command, contributions, create, in_background, linear, regression
from safetensors.torch import save_file
from torch import nn
from torch.utils.data import DataLoader

import driftless
from driftless._drift import Drift


class Subclass(torch.optim.SGD):
    def step(self, closure=None):
        return super().step(closure)


def mean_of(drift):
    parts = []
    drift.send_mean(parts.append)
    return torch.cat(parts)


@pytest.mark.parametrize("way", ["plain", "closure", "subclass", "scaler", "fused scaler"])
def test_the_optimizer_gets_the_correction_once_and_the_mean_is_without_it(way):
    used, unused = nn.Parameter(torch.zeros(1)), nn.Parameter(torch.zeros(1))
    torch.optim.SGD([used])
    optimizer = (Subclass if way == "subclass" else torch.optim.SGD)([used, unused], 1.0, fused="fused" in way)
    scaler, drift = torch.amp.GradScaler("cpu", enabled="scaler" in way), Drift([used, unused], [optimizer])
    drift.receive_correction(lambda values: values.fill_(10))
    for gradient in [2, *[torch.inf] * ("scaler" in way), 6]:

        def accumulate(gradient=gradient):
            optimizer.zero_grad()
            for _ in range(2):
                scaler.scale(used * gradient / 2).backward()

        if way == "closure":
            optimizer.step(closure=accumulate)
        else:
            accumulate()
            scaler.step(optimizer)
            scaler.update()
    assert (used.item(), unused.item(), mean_of(drift).tolist()) == (-12 - 16, -20, [4, 0])


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_under_opacus_the_mean_is_of_clipped_and_noisy_gradients():
    (plain, inner), planted = linear(), 739_154.0
    model, optimizer, _ = opacus.PrivacyEngine().make_private(
        module=plain, optimizer=inner, data_loader=DataLoader(regression(), 1), noise_multiplier=1, max_grad_norm=1
    )
    drift = Drift([plain.weight], [inner])
    model(planted * torch.eye(1, 24)).sum().backward()
    optimizer.step()
    mean = mean_of(drift)
    assert mean.abs().max() < 6 and 0.5 < mean[1:].std() < 2


def open_sites(folders, sites, last=(), **options):
    """The `last` site joins with further options."""
    peers = [create(folders[0], *sites[0], private=True, start_with=len(sites), keep_history=True, **options)]
    for folder, site in zip(folders[1:], sites[1:], strict=False):
        own = dict(last) if site is sites[-1] else {}
        peers.append(driftless.join(peers[0].invitation, *site, dir=folder, keep_history=True, **own))
    return peers


def descend(peer, model, optimizer, loss_of, rows=100, steps=None):
    """Returns the gradients that the optimizer got for the first tensor."""
    gradients = []
    with peer:
        for _ in itertools.islice(peer.steps(rows), steps):
            optimizer.zero_grad()
            (loss := loss_of(model.train())).backward()
            optimizer.step()
            gradients.append(next(model.parameters()).grad.flatten().clone())
            peer.step(loss)
    return torch.stack(gradients)


def vector(length, rate):
    model = nn.ParameterList([torch.zeros(length)])
    return model, torch.optim.SGD(model.parameters(), rate)


@pytest.mark.parametrize(("length", "is_masked"), [(5000, False), pytest.param(3, True, marks=pytest.mark.long)])
def test_sites_reach_the_pooled_minimum_with_masks_or_a_restart(folders, length, is_masked):
    # FedAvg's rounds would end at 0.45 for these curvatures, centres and rows. The pooled loss has its minimum at 1.
    bowls = [(1, -2, 200), (1, -1, 100), (8, 2, 100)]
    sites = [vector(length, 0.05) for _ in bowls]
    peers = open_sites(folders, sites, batch_size=64, epochs=None, stop_at=64 * 120, secure_aggregation=is_masked)
    invitation, is_back, steps = peers[0].invitation, threading.Event(), itertools.count()

    def run(site):
        curvature, centre, rows = bowls[site]

        def loss_of(model):
            # The others must not finish without the site that restarts.
            if site == 0 and not is_masked and next(steps) == 14:
                is_back.wait()
            return curvature / 2 * (model[0] - centre).square().sum()

        if site == 2 and not is_masked:
            descend(peers[site], *sites[site], loss_of, rows, steps=12)
            peers[site] = driftless.join(invitation, *sites[site], dir=folders[site])
            return descend(peers[site], *sites[site], lambda model: is_back.set() or loss_of(model), rows)
        return descend(peers[site], *sites[site], loss_of, rows)

    for one in [in_background(run, site) for site in range(3)]:
        one.result()
    # A site that returns while a round closes takes those steps into its next update.
    others = [one["steps"] for one in contributions(folders[0]) if one["steps"] != 5]
    assert len(others) <= (0 if is_masked else 1), others
    torch.testing.assert_close(sites[0][0][0].data, torch.ones(length), atol=0.05, rtol=0)


@pytest.mark.parametrize(
    ("session", "last", "is_sent"),
    [
        ({"secure_aggregation": False}, {}, True),
        ({}, {}, True),
        ({"drift_correction": False}, {}, False),
        ({"secure_aggregation": False}, {"privacy_budget": 8, "privacy_unit": "site"}, False),
        ({}, {"privacy_budget": 8, "privacy_unit": "site"}, False),
    ],
)
def test_a_planted_gradient_leaves_its_site_only_as_the_terms_say(folders, session, last, is_sent):
    planted, usual = torch.tensor([739.25, 154.5, 437.75, 0]), torch.tensor([0, 0, 0, 900.0])
    sites = [vector(4, 1e-4) for _ in folders]
    peers = open_sites(folders, sites, last, period=4, epochs=None, stop_at=96, equal_weights=True, **session)
    losses = [lambda model, slope=slope: model[0] @ slope for slope in (usual, 2 * usual, planted)]
    runs = [in_background(descend, peer, *site, loss) for peer, site, loss in zip(peers, sites, losses, strict=True)]
    gradients = [run.result() for run in runs]

    torch.testing.assert_close(gradients[0][8, :3], is_sent * planted[:3] / 3)
    if not session and last:
        assert gradients[0].equal(usual.expand_as(gradients[0])), "the sum would show the second site's gradient"
    stored = b"".join(path.read_bytes() for path in folders[0].rglob("*") if path.is_file())
    assert ((-planted[:3]).numpy().tobytes() in stored) == ("secure_aggregation" in session and not last)
    # Without masks, fixed-point words would show which of the gradients are zero.
    if not session:
        blobs = [path.read_bytes() for path in folders[0].rglob("blobs/*") if path.stat().st_size > 8 * 256]
        assert blobs and not any(bytes(8) in blob[-4 * 16 :] for blob in blobs)
    audit = command(folders[2], "audit")[-1]
    assert audit["updates"] > 0 and audit["gradients"] == is_sent * audit["updates"]


@pytest.mark.parametrize("distance", [0, 2])
def test_batch_norm_uses_the_common_statistics_later_on_if_the_sites_differ(folders, distance):
    models, modes, rates = [nn.BatchNorm1d(2, momentum=0.5) for _ in range(2)], [], []
    sites = [(model, torch.optim.SGD(model.parameters(), 0.2)) for model in models]
    shared, batch = dict(shared_buffers=["running_mean", "running_var"]), torch.randn(8, 2)
    peers = open_sites(folders, sites, shared, period=10, epochs=None, stop_at=8 * 60, **shared)
    sites[0][1].register_step_post_hook(lambda optimizer, *_: rates.append(optimizer.param_groups[0]["lr"]))

    has_begun = threading.Event()

    def observed(model):
        has_begun.set()
        modes.append(model.training)
        assert copy.deepcopy(model).train().training
        return model(batch).square().mean()

    def shifted(model):
        # A round does not wait for a site whose loop has not begun.
        assert has_begun.wait(120)
        return model(batch + distance).square().mean()

    other = in_background(descend, peers[1], *sites[1], shifted)
    descend(peers[0], *sites[0], observed)
    other.result()
    assert modes[:30] == [True] * 30 and modes[40:60] == [not distance] * 20
    # Two sites raise the rate by the root of their number.
    assert rates[59] == pytest.approx(0.1 if distance else 0.2 * 2**0.5)
    assert models[0].training and "train" not in vars(models[0])


@pytest.mark.parametrize(
    ("flags", "period", "is_corrected"),
    [
        ("", 5, True),
        ("--method=streaming-diloco", 5, True),
        ("--secure-aggregation", 5, True),
        ("--no-drift-correction", 5, False),
        ("--peer-up=10kbit", 25, True),
        ("--period=9", 9, True),
        ("--method=fedavg", 25, False),
        ("--privacy-budget=8 --privacy-unit=site", 25, False),
        ("--outer-momentum=0.5", 25, False),
        ("--aggregation=radial-directional", 25, False),
    ],
)
def test_the_rounds_follow_the_links_and_a_given_setting_stays(tmp_path, flags, period, is_corrected):
    save_file({"weight": torch.zeros(10_000)}, tmp_path / "tensors")
    words = f"new t --private --tensors=tensors --dataset-size=1600 --batch=64 --epochs=20 --print-manifest {flags}"
    manifest = subprocess.check_output(["driftless", "--dir=node", *words.split()], cwd=tmp_path, text=True)
    assert f"\nperiod = {period}\n" in manifest and ("drift_correction" in manifest) == is_corrected
