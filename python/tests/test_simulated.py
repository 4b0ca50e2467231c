"""Scripts and compressors in `driftless-sim`. The runs of a sweep share one import of PyTorch."""

import csv
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
import torch
from helpers import PYTHON, WEIGHTS
from image_classifier import accuracy, cnn, read_mnist
from safetensors.torch import load_file
from test_examples import MNIST

import driftless
from driftless.__main__ import main

MODES = ["trains", "trains again", "masked", "patience", "ends", "breaks", "raises", "hangs", "budget"]
SITES = """
name = "Three sites"
peers = [{ count = 1, role = "voter", step = "100ms" }, { count = 2, role = "contributor", step = "100ms" }]
faults = [{ kind = "power-cut", peers = [2], at = "9s", down = "1s" }]
"""


def simulator(folder, *words):
    environment = os.environ | {"PYTHONPATH": str(PYTHON), "DRIFTLESS_PYTHON": sys.executable}
    return subprocess.run(["driftless-sim", *words], cwd=folder, env=environment, capture_output=True, text=True)


def sweep(folder, scenario):
    """The summary of each run, with its folder."""
    (folder / "study.toml").write_text(scenario)
    done = simulator(folder, "sweep", "study.toml", "--json", "--threads=2")
    assert done.stdout, done.stderr
    lines = enumerate(done.stdout.splitlines())
    return [json.loads(line) | {"folder": folder / f"study-sweep/{run:04}"} for run, line in lines]


def rows(path):
    return list(csv.DictReader(path.read_text().splitlines()))


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    def table(mode):
        file, timeout = PYTHON / "tests/simulated_site.py", "15s" if mode == "hangs" else "4min"
        return f"{{ file = '{file}', arguments = ['{mode}', '{{peer}} of {{peers}}'], timeout = '{timeout}' }}"

    scenario = f"{SITES}sweep.script = [{', '.join(map(table, MODES))}]"
    return dict(zip(MODES, sweep(tmp_path_factory.mktemp("sites"), scenario), strict=True))


@pytest.mark.parametrize("mode", ["trains", "masked"])
def test_sites_learn_what_none_knows_alone_and_pool_their_metrics(sites, mode):
    run = sites[mode]
    assert (run["error"], run["warning"], run["ended_by"]) == (None, None, "tokens")
    model = load_file(run["folder"] / "final-model/model.safetensors")
    torch.testing.assert_close(model["weight"][0], WEIGHTS, atol=0.05, rtol=0)
    manifest = (run["folder"] / "manifest.toml").read_text()
    assert "drift_correction" in manifest and "pooled_epochs" in manifest
    # The sites 0, 1 and 2 have one, two and three parts of the rows.
    assert run["validation_metrics"] == {"number": pytest.approx(8 / 6)}
    curve = rows(run["folder"] / "validation.csv")
    assert len(curve) > 3 and float(curve[0]["loss"]) > 10 * float(curve[-1]["loss"]) and curve[0]["metrics.number"]
    for peer in range(3):
        assert f"digest {run['digest']} sites 3" in (run["folder"] / f"script-output/peer-{peer}.log").read_text()


def test_an_unseeded_script_repeats_across_a_power_cut(sites):
    first, second = ((sites[mode]["digest"], sites[mode]["trace"], sites[mode]["validation"]) for mode in MODES[:2])
    assert first == second and rows(sites["trains"]["folder"] / "peers.csv")[2]["crashes"] == "1"


@pytest.mark.parametrize("mode", ["patience", "ends", "breaks"])
def test_a_script_can_stop_early(sites, mode):
    assert (sites[mode]["error"], sites[mode]["ended_by"]) == (None, "stopped")
    assert 0 < sites[mode]["tokens"] < 0.7 * sites["trains"]["tokens"]
    assert ("left their loop" in str(sites[mode]["warning"])) == (mode == "breaks")


def test_a_failure_names_its_peer_and_output_and_leaves_no_process(sites):
    assert re.search("(?s)peer 1 failed with exit code 1.*ValueError: row 7 is damaged", sites["raises"]["error"])
    assert re.search("(?s)peer 1 has not answered for 15 s.*in wait_forever", sites["hangs"]["error"])
    assert re.search("(?s)peer 2 failed.*privacy_budget cannot be simulated", sites["budget"]["error"])
    for pid in (sites["hangs"]["folder"].parents[1] / "pids").read_text().split():
        # A process that has died and awaits its parent has no command line.
        command = Path("/proc", pid, "cmdline")
        assert not command.exists() or not re.search("launcher|^sleep\x00600", command.read_text())


def test_one_command_runs_the_example_as_several_peers(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(PYTHON))
    script = [PYTHON / "examples/image_classifier.py", *MNIST, "--epochs", "1", "--peers", "{peers}"]
    assert main(["simulate", "--peers", "2", *map(str, script)]) == 0 and driftless.simulated_peer() is None
    model, out = cnn(), tmp_path / "image_classifier-1"
    model.load_state_dict(load_file(out / "final-model/model.safetensors"))
    digest, share = json.loads((out / "summary.json").read_text())["digest"], accuracy(model, read_mnist(*MNIST)[1])
    assert share > 0.9 and f"digest {digest} accuracy {share:.4f}" in (out / "script-output/peer-1.log").read_text()


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ("script.file = 'missing.py'", "there is no Python file missing.py"),
        ("script.file = 'a.py'\nsplit = 'iid'", "split: cannot be set, because the script decides it"),
        ("tokens = 99\ncompressor.function = 'a.py:f'", "needs real training"),
        ("tokens = 99\nmodel = 'gpt:1-1-4-4'\nmethod = 'spsa'\ncompressor.function = 'a.py:f'", "no values to"),
    ],
)
def test_what_cannot_be_simulated_is_refused(tmp_path, fields, reason):
    (tmp_path / "a.toml").write_text(SITES + fields)
    done = simulator(tmp_path, "run", "a.toml")
    assert done.returncode == 1 and reason in done.stderr


def test_the_guide_goes_from_a_function_to_a_plot(tmp_path):
    page = (PYTHON.parent / "docs/research/own-code.md").read_text()
    page = page.split("\n## Your own compressor\n")[1].split("\n## ")[0]
    function, scenario, command = re.findall(r"(?s)```\w*\n(.*?)```", page)
    (tmp_path / "top_k.py").write_text(function)
    (tmp_path / "study.toml").write_text(scenario)
    done = simulator(tmp_path, *command.split()[1:])
    assert done.returncode == 0, done.stderr
    plot = (tmp_path / "study-sweep/loss-bytes.svg").read_text()
    assert "built-in" in plot and "top_k.py:compress" in plot
    # A model that knows only the frequencies of the text's bytes has a loss of 3.3.
    assert all(float(run["validation_loss"]) < 3.3 for run in rows(tmp_path / "study-sweep/sweep.csv"))


TOP_K = """
import math
import torch

def compress(update, shapes, peer):
    assert sum(map(math.prod, shapes)) == len(update) and [256, 8] in shapes and peer < 2
    k = math.ceil(len(update) / 16)
    indices = update.abs().topk(k).indices
    return torch.zeros_like(update).scatter(0, indices, update[indices]), bytes(8 * k)

def damaged(update, peer):
    return update / (1 - peer), 1

"""


def test_a_function_gives_the_loss_and_the_bytes_of_the_same_codec_in_rust(tmp_path):
    (tmp_path / "own.py").write_text(TOP_K)
    scenario = """
        name = "Top-k twice"
        model = "gpt:1-1-8-8"
        method = "tern-loco"
        codec = "top-1/16-whole"
        batch = 4
        period = 4
        tokens = 3000
        validation-windows = 64
        peers = [{ count = 2, role = "voter", step = "1s" }]
        sweep.compressor = [
            { function = "built-in" },
            { function = "own.py:compress", error-feedback = true },
            { function = "own.py:compress" },
            { function = "own.py:damaged" },
        ]
    """
    rust, own, without_feedback, damaged = sweep(tmp_path, scenario)
    assert own["validation_loss"] == pytest.approx(rust["validation_loss"], abs=1e-3)
    assert without_feedback["validation_loss"] > own["validation_loss"] + 0.05
    assert len({rows(run["folder"] / "peers.csv")[0]["blobs_sent"] for run in (rust, own)}) == 1
    assert re.search("(?s)for peer 1, the compressor damaged failed.*not finite", damaged["error"])
