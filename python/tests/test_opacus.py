"""No seed makes the noise or the batches of Opacus repeat, except a simulation's."""

import json

import pytest
import torch
from helpers import command, create, linear, regression, take_step
from opacus import GradSampleModule, PrivacyEngine
from opacus.optimizers import DPOptimizer
from torch.utils.data import DataLoader

import driftless
from driftless import _opacus
from driftless._simulation import VARIABLE, entropy

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")
STEPS = 3


def zeros():
    """All inputs are zero, so the gradient of the weights is pure noise."""
    dataset = regression()
    dataset.tensors[0].zero_()
    return dataset


def noise_of(optimizer):
    noise, weight = [], optimizer.param_groups[0]["params"][0]
    optimizer.register_step_pre_hook(lambda *_: noise.append(tuple(weight.grad[0].tolist())))
    return noise


class GlobalState:
    state_dict, load_state_dict = staticmethod(torch.get_rng_state), staticmethod(torch.set_rng_state)


def seeded_run(folder, way):
    """The noise and the rows of each step."""
    torch.manual_seed(0)
    (model, inner), rows = linear(), []
    own = torch.Generator().manual_seed(0) if way == "own generators" else None
    noise = noise_of(inner)
    engine = PrivacyEngine(accountant="rdp")
    model, optimizer, loader = engine.make_private(
        module=model,
        optimizer=inner,
        data_loader=DataLoader(zeros(), 32, shuffle=True, generator=own),
        noise_multiplier=2,
        max_grad_norm=1,
        noise_generator=own,
        poisson_sampling=way != "shuffled",
    )
    given = inner if way == "inner optimizer" else optimizer
    with create(folder, model, given, private=True, batch_size=32, period=16, opacus_limit=(engine, 8, 1e-5)) as peer:
        peer.register_for_checkpointing(GlobalState())
        steps = peer.steps(loader if way == "shuffled" else 512)
        batches = peer.batches(zeros()) if way == "batches" else (one for _, one in zip(steps, loader, strict=False))
        for x, y, indices in batches:
            torch.manual_seed(0)
            take_step(peer, model, optimizer, x, y)
            rows.append(tuple(indices.tolist()))
            if len(rows) == STEPS:
                break
    return noise, rows


@pytest.mark.parametrize("way", ["own generators", "inner optimizer", "shuffled", "batches"])
def test_noise_and_batches_differ_between_sites_and_after_a_restart(folders, way):
    noise, rows = zip(*(seeded_run(folders[site], way) for site in (0, 0, 1)), strict=True)
    assert len(set().union(*noise)) == len(set().union(*rows)) == 3 * STEPS
    # The multiplier times the clipping norm, over the batch size. This is six standard errors wide.
    assert torch.tensor(noise).std() == pytest.approx(2 / 32, rel=0.3)


@pytest.mark.parametrize("epsilon", [None, 0.8, 1.2, 2.0])
def test_a_site_states_its_limit_and_sends_nothing_beyond_it(folders, epsilon):
    (model, inner), engine, spent = linear(), PrivacyEngine(accountant="rdp"), [0]
    model, optimizer, loader = engine.make_private(
        module=model, optimizer=inner, data_loader=DataLoader(zeros(), 32), noise_multiplier=2, max_grad_norm=1
    )
    options = {"private": True, "batch_size": 32, "period": 4, "epochs": 50}
    with create(folders[0], model, optimizer, opacus_limit=epsilon and (engine, epsilon, 1e-5), **options) as peer:
        if epsilon is None:
            with pytest.raises(driftless.DriftlessError, match="opacus_limit"):
                next(iter(peer.steps(512)))
            return
        for _ in peer.steps(512):
            take_step(peer, model, optimizer, *next(iter(loader))[:2])
            spent.append(engine.get_epsilon(1e-5))
    sent = command(folders[0], "export", f"--out={folders[1]}", "--as-stored")[-1]["tokens"] // 32
    assert spent[sent] <= epsilon < spent[-1] and len(spent) - sent < 12


def noisy(model):
    inner = torch.optim.SGD(model.parameters(), 0.01)
    return DPOptimizer(inner, noise_multiplier=2, max_grad_norm=1, expected_batch_size=32), noise_of(inner)


def limit():
    """A limit that these few steps do not reach."""
    engine = PrivacyEngine(accountant="rdp")
    engine.accountant.step(noise_multiplier=2, sample_rate=0.1)
    return {"opacus_limit": (engine, 8, 1e-5), "start_with": 1, "period": STEPS}


def fit_with_lightning(folder):
    import lightning

    from driftless.lightning import DriftlessCallback

    class Module(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.layer = GradSampleModule(linear()[0])

        def training_step(self, batch):
            return (self.layer(batch[0]).flatten() - batch[1]).square().mean()

        def configure_optimizers(self):
            optimizer, self.noise = noisy(self)
            return optimizer

    module, callback = Module(), DriftlessCallback.create("test", dir=folder, drift_correction=False, **limit())
    trainer = lightning.Trainer(max_steps=STEPS, callbacks=[callback], barebones=True)
    trainer.fit(module, DataLoader(zeros(), 32, shuffle=True))
    return module.noise


def fit_with_trainer(folder):
    from transformers import Trainer, TrainingArguments

    from driftless.callback import DriftlessCallback

    class Model(torch.nn.Module):
        def __init__(self):
            super().__init__()
            self.layer = GradSampleModule(linear()[0])

        def forward(self, x, labels):
            optimizer.zero_grad()
            return {"loss": (self.layer(x).flatten() - labels).square().mean()}

    model, rows = Model(), [{"x": x, "labels": y} for x, y, _ in zeros()]
    (optimizer, noise), callback = noisy(model), DriftlessCallback.create("test", dir=folder, **limit())
    arguments = TrainingArguments(folder / "out", 32, max_steps=STEPS, save_strategy="no", disable_tqdm=True)
    Trainer(model, arguments, train_dataset=rows, callbacks=[callback], optimizers=(optimizer, None)).train()
    return noise


@pytest.mark.parametrize("fit", [fit_with_lightning, fit_with_trainer])
def test_the_noise_differs_between_sites_under_a_framework(folders, fit):
    noise = []
    for folder in folders[:2]:
        torch.manual_seed(0)
        noise += fit(folder)
    assert len(set(noise)) == 2 * STEPS


def test_a_simulation_repeats_its_noise_but_not_at_another_peer_or_after_a_restart(monkeypatch):
    def noise_in(**job):
        monkeypatch.setenv(VARIABLE, json.dumps({"seed": 1, "number": 0, "restarts": 0, **job}))
        entropy.cache_clear()
        model = GradSampleModule(linear()[0])
        optimizer, noise = noisy(model)
        model(torch.zeros(32, 24)).mean().backward()
        optimizer.step()
        return noise[0]

    _opacus.ignore_seeds()
    try:
        assert len({noise_in(), noise_in()}) == 1
        assert len({noise_in(), noise_in(number=1), noise_in(restarts=1)}) == 3
    finally:
        entropy.cache_clear()
