"""Layers that stay at their site."""

import pytest
import torch
from helpers import command, create, in_background, regression, take_step, train
from safetensors.torch import load_file
from torch import nn
from torch.utils.data import TensorDataset

import driftless
from driftless import DriftlessError
from driftless._parameters import fingerprint


def personalized(width=4):
    model = nn.Sequential()
    model.body, model.norm = nn.Linear(24, 8), nn.BatchNorm1d(8, affine=False)
    model.personal = nn.Sequential(nn.Linear(8, width), nn.BatchNorm1d(width), nn.Linear(width, 1))
    model.personal[0].bias.requires_grad_(False)
    return model, torch.optim.Adam(model.parameters(), lr=0.02)


def exported(folder):
    command(folder, "export", "--out", folder.with_suffix(".out"))
    return load_file(folder.with_suffix(".out") / "model.safetensors")


def assert_same(found, expected):
    torch.testing.assert_close(dict(found), dict(expected), rtol=0, atol=0, check_dtype=False)


def test_sites_with_opposite_labels_train_heads_that_never_leave(folders):
    sites, (x, y, indices) = [personalized(4), personalized(6)], regression().tensors
    secrets = [[one.detach().clone() for one in model.personal[0].parameters()] for model, _ in sites]
    options = {"private": True, "start_with": 2, "epochs": 10, "batch_size": 32, "period": 16, "keep_history": True}
    creator = create(folders[0], *sites[0], local=[sites[0][0].personal], **options)
    joiner = driftless.join(creator.invitation, *sites[1], local=sites[1][0].personal, dir=folders[1])
    runs = [
        in_background(train, creator, *sites[0], TensorDataset(x, y, indices)),
        in_background(train, joiner, *sites[1], TensorDataset(x, -y, indices)),
    ]
    for run, (model, _), labels, folder, own in zip(runs, sites, [y, -y], folders, secrets, strict=False):
        run.result()
        assert (model.eval()(x).flatten() - labels).square().mean() < 0.1 * y.var()
        assert_same(exported(folder), model.state_dict())
        own += [model.personal[0].weight.detach(), model.personal[1].running_var]
    assert torch.equal(sites[0][0].body.weight, sites[1][0].body.weight)

    # Even a site's own node has nothing of them.
    paths = [path for folder in folders for path in folder.rglob("*") if path.is_file()]
    stored = b"".join(path.read_bytes() for path in paths if path.parent.name != "trainer")
    assert b"body.weight" in stored and b"personal" not in stored
    for secret in [*secrets[0], *secrets[1]]:
        assert secret.numpy().tobytes() not in stored and fingerprint(secret).encode() not in stored


def test_local_layers_are_restored_after_a_crash_a_stop_and_the_end(folders):
    def start(width=4):
        model, optimizer = personalized(width)
        peer = create(folders[0], model, optimizer, private=True, period=4, local=[model.personal])
        return peer, model, optimizer

    (peer, model, optimizer), heads = start(), []
    with pytest.raises(ZeroDivisionError), peer:
        for x, y, _ in peer.batches(regression()):
            take_step(peer, model, optimizer, x, y)
            heads.append(fingerprint(model.personal[0].weight))
            if len(heads) == 40:
                raise ZeroDivisionError
    peer, model, optimizer = start()
    assert fingerprint(model.personal[0].weight) in heads
    with peer:
        take_step(peer, model, optimizer, *next(peer.batches(regression()))[:2])
    assert optimizer.state[model.personal[0].weight]["step"] > 1

    with pytest.raises(DriftlessError, match=r"shape \[5, 8\], but was saved with \[4, 8\].*delete local.safetensors"):
        start(5)
    for _ in range(2):
        earlier, (peer, model, optimizer) = model, start()
        assert_same(model.personal.state_dict(), earlier.personal.state_dict())
        train(peer, model, optimizer, regression())
    assert_same(model.state_dict(), earlier.state_dict())


def test_wrong_local_layers_are_refused(folders):
    (first, first_optimizer), (model, optimizer) = personalized(), personalized()
    with create(folders[0], first, first_optimizer, private=True, local=[first.personal]) as creator:
        for options, reason in [
            ({}, r"(?s)'personal.0.bias' is frozen here, but missing in the session.*local=\["),
            ({"local": [model.personal, model.body.bias]}, "'body.bias' is local here, but trained with shape"),
            ({"local": [model.personal, model.norm]}, "is local here, but averaged in the session"),
            ({"local": [model.norm], "shared_buffers": ["norm.running_var"]}, "both in local and in shared_buffers"),
            ({"local": [model]}, "covers every trained parameter"),
            *(({"local": wrong}, "must list modules or tensors") for wrong in ([first.personal], "personal", True)),
        ]:
            with pytest.raises(DriftlessError, match=reason):
                driftless.join(creator.invitation, model, optimizer, dir=folders[1], **options)
