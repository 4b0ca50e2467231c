"""Mistakes get an exception that names them."""

import re

import pytest
import torch
from helpers import command, create, linear, regression
from torch import nn
from torch.utils.data import DataLoader

import driftless
from driftless import DriftlessError


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"method": "ef21"}, "gradient without an optimizer step"),
        ({"method": "spsa"}, "perturbed parameters"),
        ({"method": "muloco"}, "has its own"),
        ({"method": "fedavg"}, "--private"),
        ({"method": "fedavg", "private": True, "proximal": 0.1}, "FedProx"),
        ({"learning_rate": 0.1}, "script's optimizer"),
        ({"open": True}, "spot-check"),
        ({"colour": "red"}, "--colour"),
        ({"batch_size": 0}, "batch"),
    ],
)
def test_settings_that_cannot_work(folders, options, message):
    with pytest.raises(DriftlessError, match=message):
        create(folders[0], *linear(), **options)
    assert command(folders[0], "list")[0]["sessions"] == []


def test_a_false_keyword_that_has_no_effect_gets_a_warning(folders, caplog):
    meant = {"private": False, "secure_aggregation": False, "open": False, "period": None}
    with create(folders[0], *linear(), upnp=False, shufle=False, codec=False, **meant) as peer:
        options = {"secure_aggregation": False, "require_secure_aggregation": False}
        driftless.join(peer.invitation, *linear(), dir=folders[1], **options).close()
    assert re.findall(r"(\w+)=False has no effect", caplog.text) == ["upnp", "shufle", "codec", "secure_aggregation"]
    assert "pass no_upnp=True" in caplog.text


def test_models_and_optimizers_that_cannot_work(folders):
    model, optimizer = linear()
    with pytest.raises(DriftlessError, match="not the model's"):
        create(folders[0], linear()[0], optimizer)
    with pytest.raises(DriftlessError, match=r"weight is torch\.bfloat16"):
        create(folders[0], model.bfloat16(), optimizer)
    with pytest.raises(DriftlessError, match="neither an invitation"):
        driftless.join("invitation.txt", *linear(), dir=folders[0])


def two_layers(width=3, fill=1.0):
    model = nn.Sequential(nn.Linear(2, 2).requires_grad_(False), nn.Linear(2, width))
    for frozen in model[0].parameters():
        nn.init.constant_(frozen, fill)
    return model, torch.optim.SGD(model.parameters())


def test_a_joiner_learns_which_tensor_differs(folders):
    with create(folders[0], *two_layers()) as creator:
        with pytest.raises(DriftlessError, match=r"'1.weight' is trained with shape \[4, 2\] here, but .* \[3, 2\]"):
            driftless.join(creator.invitation, *two_layers(width=4), dir=folders[1])
        with pytest.raises(DriftlessError, match=r"'0.bias' is frozen with other values"):
            driftless.join(creator.invitation, *two_layers(fill=2.0), dir=folders[1])
        with pytest.raises(DriftlessError, match="--require-secure-aggregation"):
            driftless.join(creator.invitation, *two_layers(), dir=folders[2], require_secure_aggregation=True)
        with pytest.raises(DriftlessError, match="another script"):
            create(folders[0], *two_layers())
        assert command(folders[0], "status")[0]["members"] == 1


def test_mistakes_in_the_loop(folders):
    with create(folders[0], *linear()) as peer:
        with pytest.raises(DriftlessError, match="has 500 samples, but the session's has 512"):
            peer.batches(regression(500))
        with pytest.raises(DriftlessError, match="not a DataLoader"):
            peer.batches(DataLoader(regression()))
        with pytest.raises(DriftlessError, match="exactly once"):
            peer.step(1.0)
        with pytest.raises(DriftlessError, match="after each batch"):
            list(peer.batches(regression()))
    with pytest.raises(DriftlessError, match="with epochs=1 instead of 2"):
        create(folders[0], *linear(), epochs=2)
