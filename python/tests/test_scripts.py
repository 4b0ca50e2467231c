"""Ordinary scripts beside the README's example keep their results."""

from pathlib import Path

import pytest
import torch
from helpers import command, create, in_background, linear, regression, take_step, train
from safetensors.torch import load_file
from torch import nn
from torch.optim.lr_scheduler import CosineAnnealingLR, OneCycleLR
from torch.utils.data import DataLoader, TensorDataset

import driftless
from driftless import DriftlessError


class Normalized(nn.Module):
    """Has running statistics, a random constant, a constant that is not finite, and tied weights."""

    def __init__(self):
        super().__init__()
        self.norm, self.first, self.second = nn.BatchNorm1d(24), nn.Linear(24, 24), nn.Linear(24, 24)
        self.second.weight = self.first.weight
        self.register_buffer("projection", torch.randn(24, 1))
        self.register_buffer("mask", torch.tensor([0, -torch.inf]))

    def forward(self, x):
        return self.second(self.first(self.norm(x))) @ self.projection / 24


@pytest.mark.parametrize("options", [{}, {"method": "fedavg"}, {"local_buffers": True}])
def test_running_statistics_are_the_exact_mean_and_are_exported(folders, tmp_path, options):
    # Every batch of a site has the same mean, which its running mean converges to.
    datasets = [TensorDataset(torch.full((64, 24), mean), torch.zeros(64), torch.arange(64)) for mean in (1.0, 4.0)]
    models = [(model, torch.optim.SGD(model.parameters())) for model in (Normalized(), Normalized())]
    for model, _ in models:
        model.norm.momentum = 1.0
    sites = {"private": True, "start_with": 2, "equal_weights": True, "dataset_size": 64, "epochs": 20, "period": 10}
    sites["shared_buffers"] = shared = ["projection"] + ([] if "local_buffers" in options else ["norm.running_mean"])
    creator = create(folders[0], *models[0], **sites, **options)
    peers = [creator, driftless.join(creator.invitation, *models[1], dir=folders[1], shared_buffers=shared)]
    assert torch.equal(models[0][0].first.weight, models[1][0].first.weight)
    for run in [in_background(train, p, *m, d) for p, m, d in zip(peers, models, datasets, strict=True)]:
        run.result()

    expected = (1.0, 4.0) if "local_buffers" in options else (2.5, 2.5)
    for folder, (model, _), mean in zip(folders, models, expected, strict=False):
        torch.testing.assert_close(model.norm.running_mean, torch.full((24,), mean))
        assert command(folder, "export", "--out", tmp_path / "out")[0]["whole"]
        exported = Normalized()
        exported.load_state_dict(load_file(tmp_path / "out/model.safetensors"), strict=True)
        torch.testing.assert_close(exported.state_dict(), model.state_dict(), rtol=0, atol=0)
    assert torch.equal(models[0][0].projection, models[1][0].projection) == ("local_buffers" not in options)

    again = Normalized()
    create(folders[0], again, torch.optim.SGD(again.parameters()), **sites, **options).close()
    torch.testing.assert_close(again.state_dict(), models[0][0].state_dict(), rtol=0, atol=0)


@pytest.mark.parametrize("is_declared", [True, False])
def test_a_layer_that_is_unfrozen_later_is_saved_or_refused(folders, tmp_path, is_declared):
    model = nn.Sequential(nn.Linear(24, 4).requires_grad_(False), nn.Linear(4, 1))
    optimizer, before = torch.optim.Adam(model.parameters(), 0.02), model[0].weight.clone()

    def run():
        with create(folders[0], model, optimizer, epochs=3, unfreeze=[model[0]] * is_declared) as peer:
            for x, y, _ in peer.batches(regression()):
                model[0].requires_grad_(peer.progress > 0.2)
                take_step(peer, model, optimizer, x, y)

    if not is_declared:
        with pytest.raises(DriftlessError, match=r"'0.weight' was frozen .* unfreeze="):
            run()
        return
    run()
    command(folders[0], "export", "--out", tmp_path / "out")
    assert torch.equal(load_file(tmp_path / "out/model.safetensors")["0.weight"], model[0].weight)
    assert (model[0].weight - before).abs().max() > 0.1


def test_a_lone_peer_takes_exactly_the_planned_steps_and_epochs(folders):
    model, optimizer = linear()
    scheduler, epochs = OneCycleLR(optimizer, 0.02, epochs=3, steps_per_epoch=64), []
    peer = create(folders[0], model, optimizer, epochs=3)
    loader = peer.loader(DataLoader(regression(), 8, shuffle=True))
    for _ in range(3):
        epochs.append([])
        for x, y, _ in loader:
            take_step(peer, model, optimizer, x, y)
            scheduler.step()
            epochs[-1].append(peer.epoch)
    assert epochs == [[0] * 64, [1] * 64, [2] * 64] and len(loader) == 64 and peer.total_steps == 192
    assert peer.is_complete and peer.digest


def test_a_scheduler_reaches_its_end_with_two_peers_whether_it_is_registered_or_not(folders):
    def run(peer, model, optimizer, is_driven):
        scheduler = CosineAnnealingLR(optimizer, 512)
        if is_driven:
            peer.schedule(scheduler)
        for x, y, _ in peer.batches(regression()):
            take_step(peer, model, optimizer, x, y)
            scheduler.step()
        return optimizer.param_groups[0]["lr"] / 0.02

    first, second = linear(), linear()
    creator = create(folders[0], *first, epochs=8, start_with=2)
    other = in_background(run, driftless.join(creator.invitation, *second, dir=folders[1]), *second, False)
    assert run(creator, *first, True) < 0.02 and other.result() < 0.02


def test_a_schedule_that_the_script_computes_from_its_own_steps_is_an_error(folders):
    def run(peer, model, optimizer):
        with peer:
            for step, (x, y, _) in enumerate(peer.batches(regression())):
                optimizer.param_groups[0]["lr"] = 0.02 * (1 - step / 1280)
                take_step(peer, model, optimizer, x, y)

    first, second = linear(), linear()
    creator = create(folders[0], *first, epochs=20, start_with=2, method="diloco", period=8)
    other = in_background(train, creator, *first, regression())
    with pytest.raises(DriftlessError, match=r"compute it from peer\.progress"):
        run(driftless.join(creator.invitation, *second, dir=folders[1]), *second)
    other.result()


@pytest.mark.parametrize(("steps", "trained"), [(12, 12), (11, 10)])
def test_a_site_takes_no_step_beyond_the_end_and_sends_none_of_too_few_rows(folders, steps, trained):
    model = nn.Linear(1, 1)
    optimizer, before, taken = torch.optim.SGD(model.parameters(), 1), model.bias.item(), 0
    with create(folders[0], model, optimizer, private=True, epochs=None, stop_at=8 * steps, period=5) as peer:
        for _ in peer.steps(512):
            model.bias.grad = -torch.ones(1)
            optimizer.step()
            peer.step(1.0)
            taken += 1
    # The last round of 11 steps has one batch of 8 rows, and the ten-record rule needs more.
    assert taken == steps and model.bias.item() - before == pytest.approx(trained, abs=1e-4)


def test_the_creator_ends_the_session_for_all_and_keeps_its_best_weights(folders, caplog):
    (model, optimizer), second = linear(), linear()
    with create(folders[0], model, optimizer, epochs=None, start_with=2, period=10) as creator:
        joiner = driftless.join(creator.invitation, *second, dir=folders[1])
        other = in_background(train, joiner, *second, regression())
        for step, (x, y, _) in enumerate(creator.batches(regression())):
            take_step(creator, model, optimizer, x, y)
            if step == 100:
                creator.end()
        assert other.result() and joiner.is_complete and joiner.digest == creator.digest
        nn.init.ones_(model.weight)
    assert model.weight.eq(1).all() and "were not sent yet, and are dropped" in caplog.text


def test_weights_that_are_loaded_after_a_break_stay(folders):
    model, optimizer = linear()
    with create(folders[0], model, optimizer) as peer:
        take_step(peer, model, optimizer, *next(peer.batches(regression()))[:2])
        nn.init.ones_(model.weight)
    assert model.weight.eq(1).all() and peer.digest is None


def test_a_changed_script_under_the_name_of_a_complete_session_is_refused(folders):
    model, optimizer = linear()
    train(create(folders[0], model, optimizer), model, optimizer, regression())
    with pytest.raises(DriftlessError, match=r"has AdamW\(lr=0.5.* with AdamW\(lr=0.02"):
        create(folders[0], model, torch.optim.AdamW(model.parameters(), lr=0.5))
    model, optimizer = linear()
    assert train(create(folders[0], model, optimizer), model, optimizer, regression()) == []
    with pytest.raises(DriftlessError, match="trained to its end on other data"):
        train(create(folders[0], model, optimizer), model, optimizer, regression(seed=1))


def test_the_cells_of_a_notebook_can_be_run_again(folders):
    model, optimizer = linear()
    create(folders[0], model, optimizer)
    peer = create(folders[0], model, optimizer)
    interrupted = next(peer.batches(regression()))
    seen = train(peer, model, optimizer, regression())
    assert seen[:8] == interrupted[2].tolist() and sorted(seen) == list(range(512))


def test_several_optimizers_train(folders):
    model, _ = linear()
    optimizers = [torch.optim.SGD([one], 0.05) for one in model.parameters()]
    with create(folders[0], model, optimizers, epochs=2) as peer:
        for x, y, _ in peer.batches(regression(), shuffle=True):
            model.zero_grad()
            (loss := nn.functional.mse_loss(model(x).flatten(), y)).backward()
            for optimizer in optimizers:
                optimizer.step()
            peer.step(loss)
    assert loss < 0.1


def test_no_tensor_is_made_on_the_default_device(folders):
    model, (x, y, _) = Normalized(), regression(8).tensors
    rate = torch.tensor(0.01)
    optimizer = torch.optim.SGD(model.parameters(), rate)
    with torch.device("meta"), create(folders[0], model, optimizer, private=True, period=5) as peer:
        for _ in peer.steps(512):
            (loss := nn.functional.mse_loss(model(x).flatten(), y)).backward()
            optimizer.step()
            optimizer.zero_grad()
            peer.step(loss.item())
    assert peer.is_complete and optimizer.param_groups[0]["lr"] is rate


@pytest.mark.skipif(not Path("/proc/self").exists(), reason="it reads /proc")
def test_the_password_of_a_proxy_is_on_no_command_line(folders):
    with create(folders[0], *linear(), proxy="http://ann:secret@127.0.0.1:9") as peer:
        line = Path(f"/proc/{peer._member.node._process.pid}/cmdline").read_text()
        stored = (folders[0] / "network.toml").read_text()
    assert "--proxy" in line and "secret" not in line and "ann:secret@127.0.0.1:9" in stored
