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
from driftless._program import program, run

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
                    with pytest.raises(DriftlessError, match="one number"):
                        report(1.0, samples=64, dice=torch.ones(3))
                    with pytest.raises(DriftlessError, match="ASCII"):
                        report(1.0, samples=64, **{"<b>": 1.0})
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
                    report(0.625, samples=samples, dice=0.777)
    assert [(entry["loss"], entry["named"]) for entry in command(folders[0], "audit")[-1]["metrics"]] == [
        (0.625, {"dice": pytest.approx(0.777)})
    ] * leaves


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
    assert metrics["rows"] == 256 and metrics["loss"] == pytest.approx(losses[-1])
    assert callback.peer.metrics.height == command(folders[0], "verify")[0]["height"]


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
            self.log_dict({"val_dice": 0.5, "val_secret": 0.25})

        def configure_optimizers(self):
            return torch.optim.AdamW(self.parameters(), 0.02)

    callback, module = (
        DriftlessCallback.create("test", start_with=1, metrics=["dice"], period=20, seed=1, dir=folders[0]),
        Module(),
    )
    quiet = {"logger": False, "enable_checkpointing": False, "enable_progress_bar": False, "num_sanity_val_steps": 0}
    trainer = lightning.Trainer(max_epochs=1, val_check_interval=8, callbacks=[callback], **quiet)
    trainer.fit(module, DataLoader(regression(), 8, shuffle=True), DataLoader(HELD_OUT, 64))
    assert module.losses[0] == module.losses[1] > module.losses[2] == module.losses[3]
    logged = [entry["loss"] for entry in command(folders[0], "audit")[-1]["metrics"]]
    assert logged[:4] == pytest.approx(module.losses[:4])
    assert callback.peer.metrics.loss == pytest.approx(loss_of(module.layer.state_dict()))
    assert callback.peer.metrics.named == {"dice": 0.5}


def two_sites(folders, validate, joiner_options=(), **options):
    """Trains two sites. `validate` gets a site's number, peer and model, and its step, or None after the loop."""
    sites = [linear(), linear()]
    peers = [create(folders[0], *sites[0], private=True, start_with=2, period=5, **options)]
    peers.append(driftless.join(peers[0].invitation, *sites[1], dir=folders[1], **dict(joiner_options)))

    def take_part(site):
        with peers[site] as peer:
            for step, (x, y, _) in enumerate(peer.batches(regression()), 1):
                take_step(peer, *sites[site], x, y)
                validate(site, peer, sites[site][0], step)
            validate(site, peer, sites[site][0], None)

    joined = in_background(take_part, 1)
    take_part(0)
    joined.result()
    return peers


def test_sites_that_validate_at_different_times_choose_and_stop_by_their_pooled_metric(folders):
    pooled = {}

    def validate(site, peer, model, step):
        if step is None or step % 20 == [3, 13][site]:
            with peer.validate() as report:
                # The small creator likes the untrained model best. Pooled, the peak is at a loss of 2.
                loss = loss_of(model.state_dict())
                report(loss, samples=[100, 900][site], score=100 + [loss, -abs(loss - 2)][site] / 10)
        if site == 0 and peer.metrics and peer.metrics.sites == 2:
            pooled[peer.metrics.height] = peer.metrics

    peers = two_sites(folders, validate, maximize="score", patience=3, epochs=1000)
    assert peers[0].is_complete and peers[0].progress < 0.1
    for one in pooled.values():
        assert one.named["score"] == pytest.approx(100 + 0.01 * one.loss - 0.09 * abs(one.loss - 2))
    best = max(pooled.values(), key=lambda one: one.named["score"])
    assert min(pooled) < best.height < max(pooled)
    for folder, peer in zip(folders, peers, strict=False):
        assert loss_of(exported(folder, "--best")) == pytest.approx(best.loss)
        assert (peer.metrics.samples, peer.metrics.loss) == (1000, pytest.approx(loss_of(exported(folder))))
    shown = subprocess.run([program(), "--dir", folders[1], "status"], capture_output=True, text=True).stderr
    assert "means of the sites' figures: score" in shown


def test_the_final_model_can_be_the_best_and_a_site_with_a_budget_keeps_its_metrics(folders):
    def validate(site, peer, model, step):
        if step in (1, None):
            with peer.validate() as report:
                report(-2.0 if step is None else -1.0, samples=100, dice=[0.25, 0.75][site])

    peers = two_sites(folders, validate, {"privacy_budget": 8, "privacy_unit": "site"}, epochs=1)
    assert [peer.metrics.named["dice"] for peer in peers] == [0.25, 0.5]
    assert command(folders[1], "audit")[-1]["metrics"] == []
    assert command(folders[0], "export", "--best", "--out", folders[0] / "best")[0]["digest"] == peers[0].digest


def test_a_best_state_of_one_site_is_kept_when_a_second_site_overrules_it(folders):
    heights = []

    def validate(site, peer, model, step):
        if step is None or (site == 0 and step in (12, 22)):
            with peer.validate() as report:
                report({12: 1.0, 22: 1.1, None: 1.2}[step], samples=100)
        if site == 0 and peer.metrics:
            heights.append(peer.metrics.height)

    peers = two_sites(folders, validate, epochs=1)
    assert (peers[0].metrics.sites, peers[0].metrics.since_best) == (2, 0)
    for folder in folders[:2]:
        assert list(folder.glob(f"sessions/*/{heights[0]:08}.state"))


def test_a_script_that_reports_after_its_loop_does_not_wait_for_a_site_that_reports_later(folders):
    def report_at_the_end(peer, model, optimizer, loss, before_report):
        with peer:
            for step, (x, y, _) in enumerate(peer.batches(regression())):
                take_step(peer, model, optimizer, x, y)
                if step == 20:
                    with peer.validate() as report:
                        report(9.0, samples=100)
            before_report()
            with peer.validate() as report:
                report(loss, samples=100)

    first, second = linear(), linear()
    creator = create(folders[0], *first, private=True, start_with=2, period=16)
    joiner = driftless.join(creator.invitation, *second, dir=folders[1])
    closed = in_background(report_at_the_end, creator, *first, 1.0, lambda: None)
    # A creator that waited would give up on the joiner, and have only its own figure.
    report_at_the_end(joiner, *second, 3.0, closed.result)
    assert creator.metrics.loss == joiner.metrics.loss == 2.0
    command(folders[0], "remove", "test", "--yes")


def test_a_final_report_on_a_test_set_does_not_choose_the_best_state(folders):
    model, optimizer = linear()
    with create(folders[0], model, optimizer, private=True, period=10) as peer:
        for step, (x, y, _) in enumerate(peer.batches(regression())):
            if step == 25:
                with peer.validate() as report:
                    report(validated := loss_of(model.state_dict()), samples=64)
            take_step(peer, model, optimizer, x, y)
        with peer.validate() as report:
            report(0.0, samples=200)
    assert peer.metrics.samples == 200
    assert loss_of(exported(folders[0], "--best")) == pytest.approx(validated)


def test_figures_that_are_out_of_date_choose_no_best_state(folders):
    model, optimizer = linear()
    with create(folders[0], model, optimizer, private=True, period=2, epochs=2) as peer:
        for step, (x, y, _) in enumerate(peer.batches(regression())):
            if step == 0:
                with peer.validate() as report:
                    report(1.0, samples=64)
            take_step(peer, model, optimizer, x, y)
        # Nor do those of other weights.
        model.load_state_dict(linear()[0].state_dict())
        with peer.validate() as report:
            report(0.0, samples=64)
    with pytest.raises(DriftlessError, match=r"cannot tell which state is best.*Give a height"):
        run(f"--dir={folders[0]}", "export", "--best", f"--out={folders[0] / 'best'}")
