"""Private sessions: what stays at a site, and sites of unequal sizes and speeds."""

import csv
import itertools
import time

import numpy as np
import onnxruntime
import opacus
import pytest
import torch
from helpers import command, contributions, create, in_background, linear, regression, take_step, train
from safetensors.torch import load_file
from torch.utils.data import DataLoader

import driftless
from driftless import DriftlessError
from driftless._parameters import fingerprint


def with_buffer():
    model, optimizer = linear()
    # Not even a name like BatchNorm's lets it leave.
    model.register_buffer("running_mean", torch.rand(4))
    return model, optimizer


@pytest.mark.parametrize(
    ("session", "joiners"),
    [
        ({}, {}),
        ({"secure_aggregation": True}, {}),
        ({"method": "fedcompass"}, {}),
        ({}, {"privacy_budget": 8, "privacy_unit": "site"}),
    ],
)
def test_a_buffer_stays_at_its_site(folders, session, joiners):
    sites = [with_buffer() for _ in folders]
    secrets = [model.running_mean.clone() for model, _ in sites]
    peers = [create(folders[0], *sites[0], private=True, start_with=3, period=16, keep_history=True, **session)]
    for folder, site in zip(folders[1:], sites[1:], strict=True):
        peers.append(driftless.join(peers[0].invitation, *site, dir=folder, keep_history=True, **joiners))
    for run in [in_background(train, peer, *site, regression()) for peer, site in zip(peers, sites, strict=True)]:
        run.result()

    stored = [b"".join(path.read_bytes() for path in folder.rglob("*") if path.is_file()) for folder in folders]
    for own, secret in enumerate(secrets):
        assert torch.equal(sites[own][0].running_mean, secret)
        assert [secret.numpy().tobytes() in content for content in stored] == [site == own for site in range(3)]
        assert not any(fingerprint(secret).encode() in content for content in stored)


def test_a_creator_cannot_make_a_joiner_share_a_buffer(folders):
    with create(folders[0], *with_buffer(), private=True, shared_buffers=["running_mean"]) as creator:
        # The first attempt leaves the session in the folder, which must not count as consent.
        for _ in range(2):
            with pytest.raises(DriftlessError, match=r"pass shared_buffers=\['running_mean'\]"):
                driftless.join(creator.invitation, *with_buffer(), dir=folders[1])
        assert command(folders[0], "audit")[-1]["buffers"] == ["running_mean"]
    assert command(folders[1], "audit")[-1]["updates"] == 0


def test_a_site_that_already_shares_a_buffer_resumes_with_a_warning(folders, caplog):
    for listed in (["running_mean"], []):
        assert "already shares" not in caplog.text
        site = with_buffer()
        with create(folders[0], *site, private=True, shared_buffers=listed) as peer:
            take_step(peer, *site, *next(peer.batches(regression()))[:2])
    assert "already shares" in caplog.text and "shared_buffers=['running_mean']" in caplog.text


def test_a_smaller_site_that_pauses_is_in_every_round_and_has_the_sessions_epochs(folders):
    def run(peer, model, optimizer, rows, pause):
        with peer:
            loader = peer.loader(DataLoader(regression(rows), 8))
            for epoch in range(3):
                for x, y, _ in loader:
                    take_step(peer, model, optimizer, x, y)
                # It evaluates for longer than a session with a shared dataset would wait.
                time.sleep(pause if epoch == 1 else 0)
        return len(loader), peer.is_complete, peer.digest

    large, small = linear(), linear()
    creator = create(folders[0], *large, private=True, start_with=2, epochs=3, period=16)
    joiner = driftless.join(creator.invitation, *small, dir=folders[1])
    runs = [in_background(run, creator, *large, 512, 0), in_background(run, joiner, *small, 256, 5)]
    assert runs[0].result() == runs[1].result() == (54, True, creator.digest)
    assert [one["tokens"] for one in contributions(folders[0])] == [16 * 8] * 2 * 11


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_the_model_and_the_optimizer_of_opacus_train(folders, tmp_path):
    (plain, optimizer), dataset = linear(), regression()
    engine = opacus.PrivacyEngine(accountant="rdp")
    model, optimizer, loader = engine.make_private(
        module=plain, optimizer=optimizer, data_loader=DataLoader(dataset, 32), noise_multiplier=0.5, max_grad_norm=1
    )
    batches = itertools.chain.from_iterable(itertools.repeat(loader))
    options = {"private": True, "batch_size": 32, "epochs": 20, "opacus_limit": (engine, 1000, 1e-5)}
    with create(folders[0], model, optimizer, **options) as peer:
        for _, (x, y, _) in zip(peer.steps(512), batches, strict=False):
            take_step(peer, model, optimizer, x, y)
    command(folders[0], "export", "--out", tmp_path / "out")
    exported, (x, y, _) = linear()[0], dataset.tensors
    exported.load_state_dict(load_file(tmp_path / "out/model.safetensors"))
    assert (exported(x).flatten() - y).square().mean() < 0.05 * y.var()


def test_predict_and_the_onnx_model_read_a_file_as_training_did(folders, tmp_path):
    def write(name, rows):
        with (tmp_path / name).open("w", newline="", encoding="utf-8") as file:
            csv.writer(file).writerows(rows)
        return tmp_path / name

    words = ["former smoker", "N", "\xe9mile", "3"]
    rows = [(at % 17 + 0.5, words[at % 4] if at > 3 else "rare", at % 4 < 2) for at in range(200)]
    own = ["--min-sites=1", "--rename=tobacco=smoker", "--map=smoker:N=never", "--map=level:999=", "--missing=fill"]
    data = write("own.csv", [("level", "tobacco", "y"), *rows])
    command(folders[0], "new", "t", "--private", "--model=linear", "--stop-at=2000", f"--data={data}", *own)
    words += ["Former Smoker", "fORMER_smoker", "former smoker.", "n", "NEVER ", "\xc9mile", "3.0", "NA", "", "unknown"]
    levels = [999, *range(1, len(words))]
    new = write("new.csv", [("level", "tobacco"), *zip(levels, words, strict=True)])
    command(folders[0], "predict", "t", new, "--out", tmp_path / "predicted.csv")
    with (tmp_path / "predicted.csv").open(encoding="utf-8-sig") as file:
        predicted = [float(row["probability of True"]) for row in csv.DictReader(file)]
    assert [risk > 0.5 for risk in predicted[:11]] == [True] * 2 + [False] * 2 + [True] * 5 + [False] * 2

    command(folders[0], "export", "t", "--out", tmp_path / "model")
    model = onnxruntime.InferenceSession(tmp_path / "model/model.onnx")
    inputs = {"level": np.float32(levels)[:, None], "smoker": np.array(words, object)[:, None]}
    np.testing.assert_allclose(model.run(["probabilities"], inputs)[0][:, 1], predicted, atol=1e-5)
