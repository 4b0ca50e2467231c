"""Usual training loops as they are: their random numbers, their samplers and their learning rates."""

import json
import math
from collections import Counter
from fractions import Fraction

import pytest
import torch
from helpers import PYTHON, create, linear, regression, take_step
from test_simulated import sweep
from torch.utils.data import (
    BatchSampler,
    DataLoader,
    DistributedSampler,
    RandomSampler,
    SequentialSampler,
    SubsetRandomSampler,
    WeightedRandomSampler,
)

from driftless import DriftlessError
from driftless._samplers import Sampling
from driftless._schedules import PLATEAU_ADVICE, Position, Schedules

LOOPS = ["batches", "loader", "offsets", "own loader"]
WARNINGS = {
    "reseeds": "sets a seed inside its loop",
    "own generator": "draws from the generator `own`",
    "in order": "all peers may train on the same batches",
    "own plateau rule": PLATEAU_ADVICE,
}
KINDS = [*LOOPS, *WARNINGS, "plateau", "unscaled"]


@pytest.fixture(scope="module")
def loops(tmp_path_factory):
    """By kind of loop: the run's summary, and what each of three peers has drawn, with its warnings."""
    scenario = f"""
        name = "Loops"
        save-model = false
        script = {{ file = '{PYTHON / "tests/simulated_loop.py"}', arguments = [""] }}
        peers = [{{ count = 3, role = "voter", step = "100ms" }}]
        sweep."script.arguments.0" = {KINDS}
    """

    def peer(run, number):
        warnings, _, drawn = (run["folder"] / f"script-output/peer-{number}.log").read_text().rpartition("drawn ")
        return json.loads(drawn) | {"warnings": warnings}

    runs = sweep(tmp_path_factory.mktemp("loops"), scenario)
    assert [run["error"] for run in runs] == [None] * len(KINDS)
    return {kind: (run, [peer(run, number) for number in range(3)]) for kind, run in zip(KINDS, runs, strict=True)}


@pytest.mark.parametrize("kind", LOOPS)
def test_seeded_peers_draw_different_noise_and_batches_but_the_same_split(loops, kind):
    run, peers = loops[kind]
    assert "[method.tern-loco]" in (run["folder"] / "manifest.toml").read_text()
    for generator in range(3):
        noise = [step[generator] for peer in peers for step in peer["noise"]]
        assert len(set(noise)) == len(noise) > 200
    assert len({str(peer["batches"][0]) for peer in peers}) == 3
    assert len({str(peer["split"]) for peer in peers}) == 1
    assert [peer["warnings"] for peer in peers] == [""] * 3


@pytest.mark.parametrize("kind", ["in order", "plateau"])
def test_a_split_after_a_loop_without_noise_is_still_the_same_on_all_peers(loops, kind):
    assert len({str(peer["later split"]) for peer in loops[kind][1]}) == 1


@pytest.mark.parametrize("kind", WARNINGS)
def test_a_loop_that_cannot_be_helped_is_warned_once(loops, kind):
    (warning,) = loops[kind][1][1]["warnings"].splitlines()
    assert WARNINGS[kind] in warning


def test_a_plateau_scheduler_that_the_script_steps_gets_no_other_advice(loops):
    assert [peer["warnings"] for peer in loops["plateau"][1]] == [""] * 3


def test_the_rate_factor_is_the_applied_one_and_is_reported_unless_it_is_off(loops):
    run, (peer, *_) = loops["batches"]
    assert peer["applied"] == pytest.approx(peer["factors"], abs=1e-3)
    assert (peer["factors"][0], peer["factors"][-1], run["rate_factor"]) == pytest.approx((1, 1.4, 1.4))
    assert "Factor of the learning rate" in (run["folder"] / "report.html").read_text()
    run, (peer, *_) = loops["unscaled"]
    assert set(peer["factors"]) == {1} and run["rate_factor"] is None
    assert peer["applied"] == pytest.approx(peer["factors"], abs=1e-3)


def test_the_pages_of_a_script_call_samples_samples(loops):
    folder = loops["batches"][0]["folder"]
    report, index = (folder / "report.html").read_text(), (folder.parent / "index.html").read_text()
    assert "counted samples" in report and "counted tokens" not in report
    assert ">samples<" in index and "tokens" not in index


class FirstHundred(RandomSampler):
    def __iter__(self):
        return iter(torch.randperm(100).tolist())

    def __len__(self):
        return 100


class EvenBatches(BatchSampler):
    def __iter__(self):
        return ([row for row in batch if row % 2 == 0] for batch in super().__iter__())


DATA = regression(200)
# The options of a loader, and how often 200 positions must give each row.
SAMPLERS = {
    "shuffled": ({"shuffle": True}, dict.fromkeys(range(200), 1)),
    "subclass": ({"sampler": FirstHundred(DATA)}, dict.fromkeys(range(100), 2)),
    "fewer rows": ({"sampler": SequentialSampler(range(50))}, dict.fromkeys(range(50), 4)),
    "subset": ({"sampler": SubsetRandomSampler([3, 3, 3, 9])}, {3: 150, 9: 50}),
    "weights": ({"sampler": WeightedRandomSampler([0] * 199 + [1], 30)}, {199: 200}),
    "shard": ({"sampler": DistributedSampler(DATA, 2, 1, shuffle=False)}, dict.fromkeys(range(1, 200, 2), 2)),
    "batches": ({"batch_sampler": EvenBatches(RandomSampler(DATA), 8, False)}, dict.fromkeys(range(0, 200, 2), 2)),
}


@pytest.mark.parametrize("name", SAMPLERS)
def test_an_epoch_has_the_rows_of_the_sampler(name):
    options, expected = SAMPLERS[name]
    assert Counter(Sampling(DataLoader(DATA, **options), 1).rows(tuple(range(200)), 0)) == expected


def test_sampling_with_replacement_misses_its_share_of_rows_and_is_new_in_each_epoch():
    sampling = Sampling(DataLoader(range(10_000), sampler=RandomSampler(range(10_000), replacement=True)), 1)
    first, second = (set(sampling.rows(tuple(range(10_000)), epoch)) for epoch in range(2))
    # The standard deviation is 31 rows.
    assert len(first) == pytest.approx(10_000 * (1 - 1 / math.e), abs=150) and first != second


@pytest.mark.parametrize(
    "options", [{"dataset_size": 200}, {"dataset_size": 100}, {"dataset_size": 100, "private": True}]
)
def test_a_peer_never_trains_on_rows_that_its_sampler_holds_out(folders, caplog, options):
    (model, optimizer), seen = linear(), set()
    with create(folders[0], model, optimizer, batch_size=10, **options) as peer:
        with pytest.raises(DriftlessError, match=r"peer\.steps\(loader\)"):
            peer.loader(DataLoader(DATA, 10, sampler=list(range(100))))
        for x, y, rows in peer.loader(DataLoader(DATA, 10, sampler=FirstHundred(DATA))):
            take_step(peer, model, optimizer, x, y)
            seen.update(rows.tolist())
    # A site begins at a random place of its passes, so one epoch may repeat some rows and miss others.
    assert seen <= set(range(100)) and len(seen) >= (50 if "private" in options else 100)
    assert "FirstHundred yields, but shuffles them" in caplog.text


def test_a_schedule_in_epochs_goes_back_with_the_progress_but_not_with_its_jitter():
    optimizer = torch.optim.SGD(torch.nn.Linear(1, 1).parameters(), 1.0)
    schedules, rates = Schedules([optimizer], pytest.fail), []
    schedules.register(torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.5), 4)
    for percent in (20, 50, 49, 45, 49, 50):
        schedules.follow(Position(percent / 100, Fraction(percent, 100), 100, 0, 0, None, False, False))
        rates.append(optimizer.param_groups[0]["lr"])
    assert rates == [1, 0.25, 0.25, 0.5, 0.5, 0.25]


def test_empty_epochs_do_not_step_a_scheduler_and_later_training_does():
    optimizer = torch.optim.SGD(torch.nn.Linear(1, 1).parameters(), 1.0)
    scheduler = torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.5)
    for _ in range(2):
        # The second session begins before the first has let go of the scheduler.
        schedules = Schedules([optimizer], pytest.fail)
        schedules.register(scheduler, 4)
        schedules.follow(Position(0.9, Fraction(9, 10), 100, 0, 0, None, False, False))
        schedules.remove_at_next_step()
        scheduler.step()
        assert scheduler.last_epoch == 3
    optimizer.step()
    scheduler.step()
    assert scheduler.last_epoch == 4 and type(scheduler) is torch.optim.lr_scheduler.ExponentialLR
