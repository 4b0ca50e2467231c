"""The epochs of a private session follow the rows of all its sites."""

import itertools
import json
import subprocess

import pytest
import torch
from helpers import command, contributions, create, in_background, linear, regression, take_step, train
from torch.utils.data import DataLoader

import driftless


def loop_over_epochs(peer, model, optimizer, rows, creators_rows):
    """Returns the learning rate of each step of each epoch. It falls linearly from 0.02."""
    rates = []
    with peer:
        loader = peer.loader(DataLoader(regression(rows), 8))
        assert peer.total_steps == 3 * creators_rows // 8
        peer.schedule(torch.optim.lr_scheduler.LinearLR(optimizer, 1, 0, 150), 150)
        for _ in range(3):
            rates.append([])
            for x, y, _ in loader:
                rates[-1].append(optimizer.param_groups[0]["lr"])
                take_step(peer, model, optimizer, x, y)
    assert peer.is_complete
    return rates


def open_sites(folders, rows, **options):
    sites = [linear() for _ in rows]
    options = {"dataset_size": rows[0], "start_with": len(rows), "epochs": 3, "period": 6, **options}
    peers = [create(folders[0], *sites[0], private=True, **options)]
    peers += [driftless.join(peers[0].invitation, *sites[at], dir=folders[at]) for at in range(1, len(rows))]
    return [(peer, *site, count) for peer, site, count in zip(peers, sites, rows, strict=True)]


@pytest.mark.parametrize(
    ("rows", "is_masked"), [([64, 448], False), pytest.param([448, 64, 400], True, marks=pytest.mark.long)]
)
def test_epochs_and_schedules_are_the_same_whoever_creates(folders, rows, is_masked):
    sites = open_sites(folders, rows, secure_aggregation=is_masked)
    for run in [in_background(loop_over_epochs, *site, rows[0]) for site in sites]:
        # An eighth of 64 and seven eighths of 448 are 400 rows, or 50 batches.
        first, second, third = run.result()
        assert (len(first), len(second), len(third)) == (50, 50, 50)
        assert (second[0], third[0]) == pytest.approx((0.02 * 2 / 3, 0.02 / 3))
    assert {peer.total_steps for peer, *_ in sites} == {150}
    assert sum(one["tokens"] for one in contributions(folders[0])) == 3 * 400 * len(rows)


def count_steps(peer, model, optimizer, rows, way):
    """A script for 14da2612. Returns the number of its steps, and its last learning rate."""
    schedulers, taken = torch.optim.lr_scheduler, 0
    with peer:
        batches = peer.batches(regression(rows))
        if way == "cosine":
            scheduler = schedulers.CosineAnnealingLR(optimizer, peer.total_steps)
        else:
            scheduler = schedulers.OneCycleLR(optimizer, 0.02, total_steps=peer.total_steps)
            batches = itertools.islice(batches, peer.total_steps)
        for x, y, _ in batches:
            take_step(peer, model, optimizer, x, y)
            scheduler.step()
            taken += 1
    assert peer.is_complete
    return taken, optimizer.param_groups[0]["lr"]


@pytest.mark.parametrize(
    ("way", "rows", "period"), [("bounded loop", 64, 12), pytest.param("cosine", 352, None, marks=pytest.mark.long)]
)
def test_a_script_that_counts_its_steps_keeps_them_when_a_larger_site_joins(folders, caplog, way, rows, period):
    steps = 3 * rows // 8
    for run in [in_background(count_steps, *site, way) for site in open_sites(folders, [rows, 448], period=period)]:
        assert run.result() == (steps, pytest.approx(0, abs=2e-4))
    assert caplog.text.count(f"the session keeps its {steps}") == 1


@pytest.mark.parametrize("options", [{"equal_weights": True}, {"epochs": None, "stop_at": 192}])
def test_a_large_site_is_warned_of_a_short_fixed_length(folders, caplog, options):
    sites = open_sites(folders, [64, 448], **options)
    for run in [in_background(train, *site, regression(rows)) for *site, rows in sites]:
        assert len(run.result()) == 192
    assert caplog.text.count("before this one has seen its") == 1 and "its 448 rows" in caplog.text


@pytest.mark.long
@pytest.mark.parametrize(("length", "steps"), [({"max_epochs": 3}, 150), ({"max_steps": 24}, 24)])
def test_lightning_pools_its_epochs_and_keeps_a_tensor_local(folders, length, steps):
    import lightning

    from driftless.lightning import DriftlessCallback

    class Module(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.layer = linear()[0]

        def forward(self, x):
            return self.layer(x)

        def training_step(self, batch):
            return (self(batch[0]).flatten() - batch[1]).square().mean()

        def configure_optimizers(self):
            return torch.optim.Adam(self.parameters(), 0.02)

    class WithJoiner(DriftlessCallback):
        def _open(self, run):
            peer, optimizer = super()._open(run), other.configure_optimizers()
            joiner = driftless.join(peer.invitation, other, optimizer, local=[other.layer.bias], dir=folders[1])
            self.joined = in_background(train, joiner, other, optimizer, regression(448))
            return peer

    own, other = Module(), Module()
    callback = WithJoiner.create("test", dir=folders[0], start_with=2, period=6, local=[own.layer.bias])
    trainer = lightning.Trainer(callbacks=[callback], barebones=True, **length)
    trainer.fit(own, DataLoader(regression(64), 8, shuffle=True))
    assert trainer.global_step == len(callback.joined.result()) / 8 == steps
    assert torch.equal(own.layer.weight, other.layer.weight) and own.layer.bias != other.layer.bias


def test_tables_pool_their_epochs_and_a_successor_has_a_fixed_end(folders, tmp_path):
    small, large = tmp_path / "small.csv", tmp_path / "large.csv"
    for path, rows in [(small, 200), (large, 600)]:
        path.write_text("x,y\n" + "".join(f"{at / rows},{2 * at < rows}\n" for at in range(rows)))
    new = ["new", "t", "--private", "--model=linear", f"--data={small}", "--epochs=2", "--min-sites=2", "--period=8"]
    with subprocess.Popen(["driftless", "--json", "--dir", folders[0], *new], stdout=subprocess.PIPE) as creator:
        try:
            invitation = next(one["invitation"] for one in map(json.loads, creator.stdout) if "invitation" in one)
            command(folders[1], "join", invitation, f"--data={large}", "--yes")
            creator.communicate()
        finally:
            creator.kill()
    updates = contributions(folders[0])
    # About a tenth of the rows is for validation.
    first, second = (one["applied_weight"] for one in updates[:2])
    beyond = sum(one["tokens"] for one in updates) / 2 - 2 * (first**2 + second**2) / (first + second)
    assert 0 <= beyond < updates[0]["tokens"] + 2
    successor = ["new", "next", "--from=t", f"--data={small}", "--stop-at=1M", "--print-manifest"]
    assert "pooled_epochs" not in command(folders[0], *successor)[0]["manifest"]
