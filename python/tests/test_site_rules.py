"""A site's own rules hold, it is told all that leaves it, and one odd site does not spoil the others' model."""

import array
import copy
import json
from itertools import pairwise
from pathlib import Path

import pytest
import torch
from helpers import command, create, in_background
from safetensors.torch import load_file
from torch import nn
from torch.nn.functional import mse_loss
from torch.utils.data import TensorDataset

import driftless
from driftless._member import Member
from driftless._staging import Staging


def configure(folder, rules):
    (folder / "config.toml").write_text((folder / "config.toml").read_text() + f"[site]\n{rules}\n")


def train_sites(folders, model, rows, of_creator, of_joiners=(), before=lambda peers: None):
    """Trains a copy of the model at each site, which validates it after every tenth step."""
    models = [copy.deepcopy(model) for _ in rows]
    optimizers = [torch.optim.AdamW(one.parameters(), 5e-3) for one in models]
    options = dict(dataset_size=len(rows[0][0]), batch_size=32, private=True, start_with=len(rows), keep_history=True)
    peers = [driftless.create("t", models[0], optimizers[0], dir=folders[0], **options | of_creator)]
    for k in range(1, len(rows)):
        peers.append(driftless.join(peers[0].invitation, models[k], optimizers[k], dir=folders[k], **dict(of_joiners)))
    before(peers)

    def train(k):
        with peers[k] as peer:
            for number, (x, y) in enumerate(peer.batches(TensorDataset(*rows[k]))):
                optimizers[k].zero_grad()
                (loss := mse_loss(models[k].train()(x), y)).backward()
                optimizers[k].step()
                peer.step(loss)
                if number % 10 == 0:
                    with peer.validate() as report:
                        report(1.0, samples=50)
        assert peer.is_complete

    for run in [in_background(train, k) for k in range(len(rows))]:
        run.result()
    return models


def received(folder, sender):
    """The float32 values of each update of `sender` that `folder` has stored."""
    roots = {one["root"] for one in command(sender, "audit") if one["event"] == "update"}
    blobs = [path for path in Path(folder).glob("sessions/*/blobs/*") if path.name in roots]
    assert blobs
    return [array.array("f", path.read_bytes()) for path in blobs]


@pytest.mark.parametrize(
    ("rules", "keywords", "withheld"),
    [
        ("", {}, set()),
        ('withhold = ["statistics"]\nrequire-rows = 60', dict(require_rows=1, drift_correction=False), {"g", "s", "m"}),
        pytest.param('withhold = ["gradients", "metrics"]', {}, {"g", "m"}, marks=pytest.mark.long),
    ],
)
def test_what_reaches_another_site_is_what_the_terms_have_named(rules, keywords, withheld, folders):
    configure(folders[1], rules)
    model, terms = nn.Sequential(nn.Linear(4, 3), nn.BatchNorm1d(3), nn.Linear(3, 1)), []
    rows = [(torch.randn(128, 4), torch.randn(128, 1)) for _ in range(2)]

    def show_terms(peers):
        terms.extend(command(folders[1], "join", peers[0].invitation, "--show-terms")[-1]["disclosures"])

    train_sites(folders, model, rows, dict(stop_at=1024, period=4), keywords, show_terms)
    # One fragment has 25 weights, padding up to 256 values and 25 gradients. The other has 7 statistics.
    updates = received(folders[0], folders[1])
    parts = {"updates": (281, slice(25)), "gradients": (281, slice(256, 281)), "statistics": (7, slice(7))}
    assert all(len(update) in (7, 281) and not any(update[25:256]) for update in updates)
    seen = {name for name, (size, part) in parts.items() if any(any(one[part]) for one in updates if len(one) == size)}
    seen |= {"counts"}
    audit = command(folders[1], "audit")[-1]
    seen |= {"metrics"} if audit["metrics"] else set()
    named = {one["kind"] for one in terms if one["kind"] != "metrics" or one["least_rows"] <= 50}
    expected = {one for one in ("updates", "gradients", "statistics", "metrics", "counts") if one[0] not in withheld}
    assert seen == named == set(audit["disclosures"]) == expected


def test_no_keyword_or_kind_of_session_gets_past_a_sites_rules(folders):
    configure(folders[0], "require-secure-aggregation = true")
    model = nn.Linear(4, 1)
    options = dict(dataset_size=64, batch_size=32, epochs=1, dir=folders[0])
    for keywords, reason in [({}, "only in a session with --private"), ({"private": True}, "other peers see")]:
        with pytest.raises(driftless.DriftlessError, match=reason):
            driftless.create("t", model, torch.optim.SGD(model.parameters()), **options, **keywords)
    assert not list(folders[0].glob("sessions/*/manifest*"))


@pytest.mark.parametrize("is_listed", [False, pytest.param(True, marks=pytest.mark.long)])
def test_statistics_of_raw_inputs_leave_only_if_they_are_listed(is_listed, folders, tmp_path, caplog):
    model = nn.Sequential(nn.BatchNorm1d(2), nn.Linear(2, 3), nn.BatchNorm1d(3), nn.Linear(3, 1))
    rows = [(torch.randn(128, 2) * torch.tensor([1.0, 0.0]), torch.randn(128, 1)) for _ in range(2)]
    rows[1][0][17, 1] = 48213
    listed = {"shared_buffers": ["0.running_mean", "0.running_var"] * is_listed}
    models = train_sites(folders, model, rows, dict(stop_at=1024, period=4) | listed, listed)
    assert ("raw inputs" in caplog.text) != is_listed
    for k, folder in enumerate(folders[:2]):
        command(folder, "export", "--out", tmp_path / "out")
        exported = load_file(tmp_path / "out/model.safetensors")
        torch.testing.assert_close(exported, dict(models[k].state_dict()), check_dtype=False)
        assert (exported["0.running_mean"][1] != 0) == (is_listed or k == 1)
    assert torch.equal(models[0][2].running_mean, models[1][2].running_mean)
    assert json.loads(next(folders[1].glob("sessions/*/trainer/withheld.json")).read_text()) != [] or is_listed


@pytest.mark.parametrize("is_masked", [False, pytest.param(True, marks=pytest.mark.long)])
def test_every_site_is_warned_of_one_in_another_unit_which_does_little_harm(is_masked, folders, caplog):
    truth = torch.randn(16, 1) / 4

    def rows(count, unit=1):
        x = torch.randn(count, 16)
        return x, unit * (x @ truth + 0.1 * torch.randn(count, 1))

    model = nn.Sequential(nn.Linear(16, 32), nn.GELU(), nn.Linear(32, 1))
    options = dict(epochs=6, secure_aggregation=is_masked)
    trained = train_sites(folders, model, [rows(800), rows(800), rows(80, 18)], options)[0]
    warnings = [line for line in caplog.messages if "others' units" in line]
    assert len(warnings) == 3 and sum("of this site" in line for line in warnings) == 1
    # Pooled training would scale the weights by 1 + 17 / 21, and so have an error of 0.65 times their square.
    x, y = rows(2000)
    assert mse_loss(trained(x), y) < 0.65 * truth.square().sum() / 4


@pytest.mark.parametrize(
    ("stop_at", "moved_at", "misjudged"),
    [
        (100_000, 11, []),
        (100_000, 13, []),
        (16 * 13, None, []),
        (16 * 30, None, [0.98, 1.0, 1.0, 1.0, 1.0]),
        (16 * 30, None, [0.98, 0.98]),
    ],
)
def test_no_fragment_leaves_with_too_few_rows_at_the_end(folders, monkeypatch, stop_at, moved_at, misjudged):
    """The weights and the buffer are sent at different steps, and both count the steps that they cover."""
    configure(folders[0], "require-rows = 80")
    model = nn.Linear(4, 1, bias=False)
    model.register_buffer("steps", torch.zeros(1))
    nn.init.zeros_(model.weight)
    optimizer = torch.optim.SGD(model.parameters(), 1)
    counters, read = {0: model.weight, 4: model.steps}, Staging.read
    sent = {start: [0] for start in counters}

    def recording(staging, start, *rest):
        if start in counters:
            sent[start].append(round(counters[start].mean().item()))
        return read(staging, start, *rest)

    def misjudging(member):
        """The progress is an estimate. These wrong ones follow the second update of the weights."""
        if (order := next_order(member)) and len(sent[0]) > 2:
            order["progress"] = [next(estimates, progress) for progress in order["progress"]]
        return order

    next_order, estimates = Member.next_order, iter(misjudged)
    monkeypatch.setattr(Member, "next_order", misjudging)
    monkeypatch.setattr(Staging, "read", recording)
    options = {"batch_size": 16, "period": 5, "epochs": None, "stop_at": stop_at, "shared_buffers": ["steps"]}
    # Slow steps are ordered one by one, so the script learns of a new end at once.
    with create(folders[0], model, optimizer, private=True, least_step=300_000, **options) as peer:
        for step, _ in enumerate(peer.steps(512), 1):
            if step == moved_at:
                command(folders[0], "change", f"--end={16 * step}")
            model.steps += 1
            model.weight.grad = -torch.ones(1, 4)
            optimizer.step()
            peer.step(1.0)
    assert peer.is_complete
    for counts in sent.values():
        assert counts[-1] >= 10 and not any(0 < after - before < 5 for before, after in pairwise(counts)), sent


@pytest.mark.parametrize("steps", [15, 20])
def test_a_later_merge_lets_no_update_leave_with_too_few_rows(folders, monkeypatch, steps):
    """Each step moves a weight of its own. A fragment is read to be sent, and again to be merged one step later."""
    configure(folders[0], "require-rows = 80")
    model = nn.Linear(32, 1, bias=False)
    nn.init.zeros_(model.weight)
    optimizer, moved, read = torch.optim.SGD(model.parameters(), 1), [], Staging.read

    def recording(*arguments):
        moved.append(model.weight.count_nonzero().item())
        return read(*arguments)

    monkeypatch.setattr(Staging, "read", recording)
    options = {"batch_size": 16, "period": 5, "epochs": None, "stop_at": 16 * steps, "outer_learning_rate": 0.7}
    with create(folders[0], model, optimizer, private=True, least_step=300_000, **options) as peer:
        for step, _ in enumerate(peer.steps(512)):
            model.weight.grad = -torch.eye(32)[step : step + 1]
            optimizer.step()
            peer.step(1.0)
    sent = [0, *moved[::2]]
    assert peer.is_complete and moved[1] > moved[0] and sent[-1] >= 10, moved
    assert not any(0 < after - before < 5 for before, after in pairwise(sent)), moved
