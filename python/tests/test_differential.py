"""A script trains with Driftless as it does alone, or is refused before its first step."""

import multiprocessing
import os
import sys

import pytest
import scripts
from helpers import command
from scripts import Settings

# A plain loop, a hand-stepped schedule, a smaller site and min_epochs. None needs TRL.
QUICK = [2, 7, 107, 124]
# A schedule did not follow a changing accumulation, began a resumed run with an epoch at its first rate, stayed an
# epoch ahead, or was stepped beyond its end by the script's empty epochs or at a smaller site.
REGRESSIONS = [5020, 5109, 705671256, 705671344, 705671314, 227287955, 227288016, 570253957, 20448]
FIRST = int(os.environ.get("DRIFTLESS_FIRST_SEED", 1000))
SEEDS = [*QUICK, *(pytest.param(seed, marks=pytest.mark.long) for seed in [*REGRESSIONS, *range(FIRST, FIRST + 100)])]


def run_in(folder, pipe, printed, *arguments):
    os.chdir(folder)
    os.dup2(printed.fileno(), sys.stdout.fileno())
    pipe.send(scripts.run(*arguments))


class Script:
    """Each run has a process of its own, since it seeds the global generators."""

    def __init__(self, folder, *arguments):
        context = multiprocessing.get_context("forkserver")
        context.set_forkserver_preload(["scripts", "transformers.trainer", "trl.trainer.grpo_trainer"])
        (self._results, results), (self._printed, printed) = (context.Pipe(duplex=False) for _ in range(2))
        with results, printed:
            self.process = context.Process(target=run_in, args=(folder, results, printed, *arguments), daemon=True)
            self.process.start()

    def invitation(self):
        with open(self._printed.fileno(), closefd=False) as lines:
            return next((line.strip() for line in lines if line.startswith("driftless1-")), None)

    def result(self):
        return self._results.recv()


def refusal_of_creator(settings):
    if settings.kind == "lightning" and settings.extra == "average":
        return "own average"
    if settings.kind == "lightning" and settings.max_steps and (settings.is_manual or settings.extra == "accumulation"):
        return "give max_epochs"
    return None


def refusal_of_later_run(settings, creators, own):
    """These are the records of the scripts without Driftless."""
    if settings.kind == "lightning" and settings.sampler == "in order" and not settings.is_private:
        return "shuffle the data"
    is_shorter = settings.kind == "trainer" and not settings.max_steps and len(own.batches) < len(creators.batches)
    return "max_steps=" if is_shorter else None


def check_refusal(record, expected):
    assert (expected in (record.refusal or "") and not record.batches) if expected else record.refusal is None


def check_schedule(settings, record, alone):
    """Each rate is one that the script alone has at about that progress."""
    count = len(alone.rates)
    # The pace of a script's own calls is known once it has made one, in this run or an earlier one.
    is_observed_late = settings.is_per_epoch and (settings.kind == "loader" or settings.is_manual)
    is_uneven = settings.kind == "lightning" and settings.extra == "accumulation"
    margin = 2 * settings.accumulated + (count // settings.epochs if is_observed_late or is_uneven else 0)
    first = len(record.rates) // 2 if (is_observed_late and settings.peers != "resumed") or is_uneven else 1
    for rate, progress in list(zip(record.rates, record.progress, strict=True))[first:]:
        middle = round(progress * count)
        near = alone.rates[max(0, middle - margin) : middle + margin + 1]
        assert min(near) - 1e-9 <= rate <= max(near) + 1e-9, progress


@pytest.mark.parametrize("seed", SEEDS)
def test_a_script_follows_the_rule(seed, folders):
    print(settings := Settings(seed))
    session = {"dir": folders[0], "private": settings.is_private, "seed": 1}
    session["start_with"] = 1 if settings.peers in ("lone", "resumed") else 2
    # Some refused scripts miscount their epochs, and so fail without Driftless too.
    if expected := refusal_of_creator(settings):
        check_refusal(Script(folders[0], settings, settings.rows, session).result(), expected)
        return
    alone = Script(folders[2], settings, settings.rows).result()
    interruption = [len(alone.batches) * 2 // 3] * (settings.peers == "resumed")
    creator = Script(folders[0], settings, settings.rows, session, *interruption)
    if settings.peers == "lone":
        check_lone_peer(settings, creator.result(), alone)
    elif settings.peers == "resumed":
        assert not creator.result().is_complete
        record = Script(folders[0], settings, settings.rows, session).result()
        check_refusal(record, expected := refusal_of_later_run(settings, alone, alone))
        assert expected or record.is_complete
        check_schedule(settings, record, alone)
    else:
        check_two_peers(settings, creator, alone, folders)


def check_lone_peer(settings, record, alone):
    assert record.refusal is None and record.is_complete
    assert record.rates == pytest.approx(alone.rates, rel=1e-6)
    # `peer.loader` takes its order from the session.
    assert settings.kind == "loader" or record.batches == alone.batches


def check_two_peers(settings, creator, alone, folders):
    # The length of a plain loop is the session's, and a framework's follows from its own data.
    is_own = settings.other_rows != settings.rows and settings.kind in ("trainer", "lightning")
    theirs = Script(folders[2], settings, settings.other_rows).result() if is_own else alone
    session = {"invitation": creator.invitation(), "dir": folders[1]}
    joiner = Script(folders[1], settings, settings.other_rows, session).result()
    check_refusal(joiner, expected := refusal_of_later_run(settings, alone, theirs))
    if expected:
        command(folders[0], "stop")
        creator.result()
        return
    own = creator.result()
    assert own.is_complete and joiner.is_complete and own.weights == joiner.weights
    check_schedule(settings, own, alone)
    check_schedule(settings, joiner, theirs)
    if settings.sampler != "in order" or settings.kind in ("loader", "trainer", "grpo"):
        assert sum(one == other for one, other in zip(own.batches, joiner.batches, strict=False)) <= 1
