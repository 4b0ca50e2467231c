"""Scripts borrow the certified weights, and report their metrics."""

import json
import re
import shlex
import subprocess

import pytest
import torch
from helpers import command, create, in_background, linear, regression, take_step, train
from safetensors.torch import load_file
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator
from test_frameworks import trainer_of
from torch import nn
from torch.utils.data import DataLoader

import driftless
from driftless import DriftlessError

HELD_OUT = regression(64, seed=7)


@torch.no_grad()
def loss_of(weights):
    x, y, _ = HELD_OUT.tensors
    return nn.functional.mse_loss(x @ weights["weight"][0] + weights["bias"], y).item()


def exported(folder, *words):
    command(folder, "export", "--out", folder / "model", *words)
    return load_file(folder / "model/model.safetensors")


def test_the_creator_stops_two_peers_early_on_the_metric_of_their_shared_model(folders, tmp_path, caplog):
    (model, optimizer), other, losses = linear(), linear(), []
    peer = create(folders[0], model, optimizer, epochs=100_000, start_with=2, tensorboard=tmp_path / "runs")
    joiner = driftless.join(peer.invitation, *other, dir=folders[1])
    joined = in_background(train, joiner, *other, regression())
    with peer:
        for step, (x, y, _) in enumerate(peer.batches(regression())):
            take_step(peer, model, optimizer, x, y)
            if step % 200 == 0:
                with peer.validate() as report:
                    losses.append(loss_of(model.state_dict()))
                    report(losses[-1], samples=64, accuracy=0.5)
                if losses[-1] < 0.01:
                    peer.end()
    joined.result()
    assert peer.is_complete and joiner.digest == peer.digest and peer.progress < 0.1
    assert losses[0] > 1 > 0.01 > losses[-1]
    assert loss_of(exported(folders[0], "--best")) == pytest.approx(losses[-1])
    (run,) = (tmp_path / "runs").iterdir()
    reader = EventAccumulator(str(run)).Reload()
    assert [scalar.value for scalar in reader.Scalars("loss/validation")] == pytest.approx(losses)
    assert reader.Scalars("accuracy/validation")[0].value == 0.5
    suggested = re.findall("^  (driftless .*)", caplog.text, re.MULTILINE)
    assert len(suggested) == caplog.text.count("my share") == 2
    subprocess.run(shlex.split(suggested[0]), cwd=tmp_path, check=True)


def test_the_block_has_the_certified_weights_and_the_own_ones_come_back(folders):
    model, optimizer = linear()
    with create(folders[0], model, optimizer, epochs=100, period=20) as peer:
        for step, (x, y, _) in enumerate(peer.batches(regression())):
            if step == 30:
                own = model.weight.clone()
                with peer.validate() as report:
                    assert torch.equal(model.weight, exported(folders[0])["weight"])
                    assert not torch.equal(model.weight, own)
                    with pytest.raises(DriftlessError, match="cannot train"):
                        peer.step(0.0)
                    with pytest.raises(DriftlessError, match="percentage"):
                        report(1.0, samples=64, accuracy=97)
                    report(0.25, samples=64)
                assert torch.equal(model.weight, own)
                with pytest.raises(DriftlessError, match="inside"):
                    report(0.25, samples=64)
            if step == 70:
                assert command(folders[0], "status")[0]["validation_loss"] == 0.25
                break
            take_step(peer, model, optimizer, x, y)


@pytest.mark.parametrize(("samples", "leaves"), [(10, True), (9, False)])
def test_a_site_sends_and_logs_metrics_of_ten_records_or_more(folders, samples, leaves):
    model, optimizer = linear()
    with create(folders[0], model, optimizer, private=True, period=10) as peer:
        for step, (x, y, _) in enumerate(peer.batches(regression())):
            take_step(peer, model, optimizer, x, y)
            if step == 25:
                with peer.validate() as report:
                    report(0.625, samples=samples)
    assert [entry["loss"] for entry in command(folders[0], "audit")[-1]["metrics"]] == [0.625] * leaves


def test_a_trainer_evaluates_and_reports_the_certified_weights(folders):
    from driftless.callback import DriftlessCallback

    callback = DriftlessCallback.create("test", private=False, period=20, seed=1, dir=folders[0])
    trainer = trainer_of(folders[0], callback, None, eval_strategy="steps", eval_steps=8)
    trainer.train()
    losses = [line["eval_loss"] for line in trainer.state.log_history if "eval_loss" in line]
    # Steps 8 and 16 come before the first exchange.
    assert losses[0] == losses[1] > 2 * losses[-1]
    (latest,) = folders[0].glob("sessions/*/validation.json")
    (metrics,) = json.loads(latest.read_text()).values()
    assert metrics["rows"] == 256 and metrics["loss"] in map(pytest.approx, losses[4:])


def test_lightning_validates_and_reports_the_certified_weights(folders):
    import lightning

    from driftless.lightning import DriftlessCallback

    class Module(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.layer, self.losses = linear()[0], []

        def training_step(self, batch):
            return nn.functional.mse_loss(self.layer(batch[0]).flatten(), batch[1])

        def validation_step(self, batch):
            self.losses.append(loss_of(self.layer.state_dict()))
            self.log("val_loss", self.losses[-1])

        def configure_optimizers(self):
            return torch.optim.AdamW(self.parameters(), 0.02)

    callback, module = DriftlessCallback.create("test", period=20, seed=1, dir=folders[0]), Module()
    quiet = {"logger": False, "enable_checkpointing": False, "enable_progress_bar": False, "num_sanity_val_steps": 0}
    trainer = lightning.Trainer(max_epochs=1, val_check_interval=8, callbacks=[callback], **quiet)
    trainer.fit(module, DataLoader(regression(), 8, shuffle=True), DataLoader(HELD_OUT, 64))
    assert module.losses[0] == module.losses[1] > module.losses[2] == module.losses[3]
    logged = [entry["loss"] for entry in command(folders[0], "audit")[-1]["metrics"]]
    assert logged[:4] == pytest.approx(module.losses[:4])
