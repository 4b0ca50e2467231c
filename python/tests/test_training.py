"""Peers train one model, with each method and each kind of model."""

import pytest
import torch
from helpers import WEIGHTS, command, create, in_background, linear, regression, take_step, train
from torch import nn

import driftless
from driftless._loader import Loader


def train_together(folders, datasets, joiner_options=None, **options):
    """Returns each peer's model and samples, after checking that the models are the same."""
    models = [linear() for _ in datasets]
    creator = create(folders[0], *models[0], start_with=len(datasets), **options)
    joined = zip(folders[1:], models[1:], strict=False)
    peers = [creator, *(driftless.join(creator.invitation, *m, dir=f, **joiner_options or {}) for f, m in joined)]
    if joiner_options and "privacy_budget" in joiner_options:
        # The creator goes on alone once that is spent.
        command(folders[0], "change", "--min-sites=1")
    runs = [in_background(train, p, *m, d) for p, m, d in zip(peers, models, datasets, strict=True)]
    seen = [run.result() for run in runs]
    for peer, (model, _) in zip(peers, models, strict=True):
        assert peer.is_complete and peer.digest == creator.digest
        assert torch.equal(model.weight, models[0][0].weight) and torch.equal(model.bias, models[0][0].bias)
    return models[0][0], seen


def error_of(model):
    """1 for a model of zeros."""
    return ((model.weight[0] - WEIGHTS).norm() / WEIGHTS.norm()).item()


@pytest.mark.parametrize("method", [None, "tern-loco", "sparse-loco", "co2"])
def test_two_peers_find_the_weights_of_a_shared_dataset(folders, method):
    model, seen = train_together(folders, [regression()] * 2, epochs=16, method=method)
    # The error depends on the steps at which updates arrive. SparseLoCo sends only one of the 25 values at a time.
    assert error_of(model) < (0.4 if method == "sparse-loco" else 0.1)
    assert min(map(len, seen)) > 1000


def test_peers_get_different_samples(folders):
    dataset = regression(rows=20_000)
    _, (first, second) = train_together(folders, [dataset] * 2, dataset_size=20_000, epochs=None, stop_at=2000)
    assert first and second and set(first).isdisjoint(second)


@pytest.mark.parametrize("options", [{"method": "fedavg"}, {"method": "fedcompass"}, {"secure_aggregation": True}])
def test_sites_find_the_weights_of_their_own_datasets(folders, options):
    # No site has enough rows to determine all 24 weights.
    datasets = [regression(rows, seed=rows) for rows in (20, 21, 22)]
    model, seen = train_together(folders, datasets, dataset_size=20, epochs=400, period=20, private=True, **options)
    assert error_of(model) < 0.15
    assert [set(indices) for indices in seen] == [set(range(rows)) for rows in (20, 21, 22)]


def test_a_privacy_budget_limits_and_logs_the_updates(folders):
    budget = {"privacy_budget": 2.0, "privacy_unit": "site", "privacy_noise": 4.0}
    train_together(folders, [regression()] * 2, budget, epochs=4, period=10, private=True, method="fedavg")
    *updates, audited = command(folders[1], "audit")
    # By the Renyi bound of Mironov 2017, epsilon 2 at delta 1e-5 allows 2 such updates, and tighter bounds allow 4.
    assert 2 <= len(updates) == audited["released"] <= 4 and audited["epsilon"] <= 2
    assert command(folders[0], "audit")[-1]["updates"] > 20


class Awkward(nn.Module):
    """Has tied weights, a scalar, a convolution that is not contiguous, and a frozen layer in bfloat16."""

    def __init__(self):
        super().__init__()
        self.convolution = nn.Conv2d(6, 6, 2).to(memory_format=torch.channels_last)
        self.first, self.second = nn.Linear(6, 6), nn.Linear(6, 6)
        self.second.weight = self.first.weight
        self.gain = nn.Parameter(torch.tensor(1.0))
        self.head = nn.Linear(6, 1, bias=False, dtype=torch.bfloat16).requires_grad_(False)
        nn.init.ones_(self.head.weight)

    def forward(self, x):
        with torch.autocast("cpu", torch.bfloat16):
            return self.gain * self.head(self.second(self.first(self.convolution(x.view(-1, 6, 2, 2)).flatten(1))))


def test_a_lone_peer_without_compression_takes_the_steps_of_plain_pytorch(folders):
    model, expected = Awkward(), Awkward()
    expected.load_state_dict(model.state_dict())
    optimizer, plain = (torch.optim.SGD(one.parameters(), lr=0.002, momentum=0.5) for one in (model, expected))
    compiled, batches = torch.compile(model, backend="eager"), []
    options = {"private": True, "method": "fedavg", "epochs": None, "period": 10, "stop_at": 3 * 10 * 8}
    with create(folders[0], compiled, optimizer, **options) as peer:
        for x, y, _ in peer.batches(regression(), num_workers=2):
            take_step(peer, compiled, optimizer, x, y)
            batches.append((x, y))
    before = expected.first.weight.clone()
    for x, y in batches[:30]:
        plain.zero_grad()
        nn.functional.mse_loss(expected(x).flatten(), y).backward()
        plain.step()
    assert not torch.allclose(before, expected.first.weight, atol=1e-2)
    torch.testing.assert_close(model.state_dict(), expected.state_dict(), atol=1e-3, rtol=0)
    assert model.second.weight is model.first.weight


def test_corrections_of_several_pages_reach_their_places_and_no_checkpoint_holds_the_residual(folders):
    # The tensors end inside the node's pages of 262,144 values.
    model = nn.ParameterDict({"b": torch.zeros(300_000), "c": torch.zeros(5), "a": torch.zeros(270_000)})
    moves = {name: torch.randn_like(tensor) for name, tensor in model.items()}
    with create(folders[0], model, torch.optim.SGD(model.parameters()), period=4, epochs=4) as peer:
        for step, _ in enumerate(peer.batches(regression())):
            for name, move in moves.items() if step == 0 else []:
                model[name].data += move
            peer.step(1.0)
    # Error feedback drops nothing, so the lossy updates add up to the one move.
    assert all(torch.allclose(model[name], move, atol=0.01) for name, move in moves.items())
    # A checkpoint of this size has the outer parameters, and the residual would double it.
    sizes = [path.stat().st_size for path in folders[0].glob("sessions/*/checkpoints/*")]
    assert sizes and max(sizes) < 1.1 * 4 * 570_005


def test_the_loader_prefetches_right_guesses_and_discards_wrong_ones():
    loader = Loader(range(100), {"num_workers": 2})
    batches = [(index, index + 1) for index in range(0, 100, 2)]
    for at, wanted in enumerate(batches[:40]):
        guesses = batches[::-1] if at == 20 else batches[at + 1 :]
        assert tuple(loader.load(wanted, guesses).tolist()) == wanted
    assert list(loader._sampler.submitted) == batches[40:44]
