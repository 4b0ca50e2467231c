"""The runner of `./test long`, its record, and the manual's agreement with that record."""

import itertools
import json
import math
import os
import signal
import subprocess

import long
import long_record as record
import pytest
import speedup_plot
from findings import Figure, Stale, figures_and_failures, medians, run, within
from long_needs import REMEDIES
from long_parts import PARTS, QUICK_PARTS, Part
from manual_figures import claims, claims_in, contradictions
from needs import ROOT
from readme_speedup import tokens_alone


def result(date="2027-01-01", minutes=1, failures=()):
    return record.Result("0123abcd", date, minutes, {"loss": 1.5}, list(failures))


def test_the_manual_has_the_recorded_figures():
    made = claims()
    assert len(made) > 100 and {claim.part for claim in made} <= {*PARTS, *QUICK_PARTS}
    for name, one in record.read().items():
        # A part that failed may have ended before it had measured everything.
        measured = [claim for claim in made if claim.figure in one.figures or not one.failures]
        assert list(contradictions(measured, name, one.figures)) == []


def test_the_readmes_plot_shows_the_stored_runs_and_their_recorded_speedup():
    assert speedup_plot.PLOT.read_text() == speedup_plot.svg(), "run `python3 tests/speedup_plot.py`"
    alone, (minutes, loss) = speedup_plot.stored_points()
    (short, above), (longer, below) = next(pair for pair in itertools.pairwise(alone) if pair[1][1] <= loss)
    equal = short * (longer / short) ** ((above - loss) / (above - below))
    assert equal / minutes == pytest.approx(record.read()["worth-real-speed/4"].figures["worth"], abs=0.1)


def test_the_whole_jobs_speedup_follows_from_its_times_and_the_loss_of_smollm2():
    times, loss = (record.read()[part].figures for part in ("whole-job", "worth-tuning/smollm2"))
    saved = 30e6 / 3000 / 60 * (1 - loss["worth"] / 4)
    speedup = math.floor(10 * (times["30M alone"] - saved) / times["30M together"]) / 10
    assert f"speedup at {speedup}, including downloads" in (ROOT / "README.md").read_text()
    assert f"with all downloads | 4 | {speedup} |" in (ROOT / "docs/research/benchmarks.md").read_text()


@pytest.mark.parametrize("name", QUICK_PARTS)
def test_a_quick_part_passes_and_agrees_with_the_manual(name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    figures, failures = figures_and_failures(QUICK_PARTS[name].check())
    assert [*failures, *contradictions(claims(), name, figures)] == []


def test_the_record_lists_every_part_once_and_every_need_has_a_remedy():
    listed = [json.loads(line)["part"] for line in record.RECORD.read_text().splitlines()]
    assert listed == list(PARTS), "run any part of `./test long`, which updates the record"
    assert {need for part in PARTS.values() for need in part.needs.split()} == set(REMEDIES)


@pytest.mark.parametrize(
    ("text", "agrees"),
    [
        ("2,133<!-- a/b: rounds -->", True),
        ("1,758<!-- a/b: rounds -->", False),
        ("2,134<!-- a/b: rounds -->", False),
        ("2,133.0<!-- a/b: rounds -->", False),
        ("2,100%<!-- a/b: rounds ±34 -->", True),
        ("2,100%<!-- a/b: rounds ±33 -->", False),
        ("2,133<!-- a/b: runds -->", False),
        ("1<!-- a/b: loss ±9 -->", False),
    ],
)
def test_a_figure_must_be_the_rounded_measurement(text, agrees):
    (claim,) = claims_in("page", f"| 8 | {text} |")
    assert any(contradictions([claim], "a/b", {"rounds": 2133.4, "loss": math.nan})) != agrees


def test_repeated_figures_give_their_median_and_every_failure_is_kept():
    found = [Figure("rate", 7.0), Figure("rate", 9.0), "missed", Figure("ping", 22), Figure("rate", 1.0)]
    assert figures_and_failures(medians(lambda: iter(found))) == ({"rate": 7.0, "ping": 22}, ["missed"])


def test_failed_parts_come_first_and_then_the_oldest():
    results = {"new": result("2027-03-01"), "old": result("2027-02-01"), "bad": result("2027-04-01", failures=["no"])}
    order = record.most_urgent_first(["new", "old", "a/1", "a/2", "b", "bad"], results)
    assert order == ["bad", "a/1", "b", "a/2", "old", "new"]


def test_the_record_keeps_only_the_latest_results_of_existing_parts(tmp_path):
    file = tmp_path / "record"
    record.write(["a", "gone"], {"a": result(failures=["no"]), "gone": result()}, file)
    record.write(["a", "b"], record.read(file) | {"a": result("2027-02-01")}, file)
    assert record.read(file) == {"a": result("2027-02-01")}
    assert [json.loads(line)["result"] for line in file.read_text().splitlines()] == ["passed", "not run"]


def test_every_kind_of_failure_is_recorded_and_later_parts_still_run(tmp_path):
    parts = {
        "misses": Part("", lambda: within("loss", 3, 0, 2)),
        "exits": Part("", lambda: run("false")),
        "raises": Part("", lambda: 1 / 0),
        "dies": Part("", lambda: os._exit(1)),
        "hangs": Part("", signal.pause, minutes=0.001),
        "does-not-build": Part("", list, build=lambda: {}["key"]),
        "too-long": Part("", list),
        "passes": Part("", lambda: run("echo up: 9.5 of 10.", figures=[r"(\w+): {our_rate} of {cap}"])),
    }
    found = dict(long.run_parts(parts, {"too-long": result(minutes=11)}, tmp_path, "0123abcd", 10))
    assert {name: (one.figures, one.failures) for name, one in found.items()} == {
        "misses": ({"loss": 3}, ["loss: 3, expected 0 to 2"]),
        "exits": ({}, ["false: exit code 1"]),
        "raises": ({}, ["ZeroDivisionError: division by zero"]),
        "dies": ({}, ["its process died"]),
        "hangs": ({}, ["it timed out after 0.0015 minutes"]),
        "does-not-build": ({}, ["KeyError: 'key'"]),
        "passes": ({"up our rate": 9.5, "up cap": 10}, []),
    }


def test_a_stale_part_is_no_failure_and_keeps_its_figures(tmp_path):
    ((_, found),) = long.run_parts({"a": Part("", lambda: [Stale()])}, {"a": result()}, tmp_path, "", math.inf)
    record.write(["a"], {"a": found}, tmp_path / "record")
    found = record.read(tmp_path / "record")["a"]
    assert (record.verdict(found), found.figures, found.failures) == ("stale", {"loss": 1.5}, [])


def test_a_part_that_the_time_limit_stops_has_no_result(tmp_path):
    assert (
        list(long.run_parts({"hangs": Part("", signal.pause), "next": Part("", list)}, {}, tmp_path, "", 0.002)) == []
    )


def test_a_part_leaves_no_process_behind(tmp_path):
    reader, writer = os.pipe()

    def check():
        yield Figure("pid", subprocess.Popen(["sh", "-c", "sleep 100; echo alive"], stdout=writer).pid)

    assert long.run_part(Part("", check), tmp_path, "", math.inf).figures
    os.close(writer)
    with open(reader) as output:
        assert output.read() == ""


def test_the_single_machine_is_interpolated_in_the_logarithm_of_its_tokens():
    assert [tokens_alone(loss, [1.6, 1.5]) for loss in (1.6, 1.55, 1.5)] == pytest.approx([2e6, 6e12**0.5, 3e6])
