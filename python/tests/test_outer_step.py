"""A researcher's own outer step in `driftless-sim`."""

import json
import re

import pytest
from helpers import PYTHON
from test_simulated import SITES, rows, simulator, sweep

FUNCTIONS = """
import json
import torch

def nesterov(parameters, updates, weights, state):
    mean = (weights[:, None] * updates).sum(0)
    state["momentum"] = 0.9 * state.get("momentum", 0) + mean
    return parameters - 0.7 * (mean + 0.9 * state["momentum"])

def median(parameters, updates, weights, staleness, state, fragment, shapes, log):
    assert updates.shape == (len(weights), sum(map(torch.Size.numel, map(torch.Size, shapes))))
    state["calls"] = state.get("calls", 0) + 1
    with open(log, "a") as file:
        print(json.dumps([state["calls"], weights.tolist(), staleness.tolist()]), file=file)
    return parameters - updates.median(0).values

def halve(update):
    return update.half().float(), 2 * len(update)

def forgets(parameters, updates):
    parameters -= updates.mean(0)
"""
BUILT_IN_MODEL = """
name = "Nesterov twice"
model = "gpt:1-1-8-8"
method = "diloco"
batch = 4
period = 4
tokens = 8000
validation-windows = 64
peers = [{ count = 4, role = "voter", step = "1s" }]
faults = [{ kind = "power-cut", peers = [3], at = "20s", down = "15s" }]
"""


def test_nesterov_gives_the_loss_of_the_built_in_step_across_a_power_cut(tmp_path):
    (tmp_path / "own.py").write_text(FUNCTIONS)
    functions = ["built-in", "own.py:nesterov", "own.py:forgets"]
    rust, own, broken = sweep(tmp_path, f'{BUILT_IN_MODEL}sweep."outer.function" = {functions}')
    assert own["replicas_identical"] and rows(own["folder"] / "peers.csv")[3]["crashes"] == "1"
    # The untrained model's loss is ln 256, or 5.55.
    assert own["validation_loss"] == pytest.approx(rust["validation_loss"], abs=1e-4) and own["validation_loss"] < 5
    assert re.search("(?s)in round 0, the outer step forgets failed.*must be a tensor, not NoneType", broken["error"])


def test_it_is_called_once_a_round_with_a_script_a_compressor_and_faults(tmp_path):
    (tmp_path / "own.py").write_text(FUNCTIONS)
    tables = f"""
        method = "streaming-diloco"
        period = 8
        script = {{ file = '{PYTHON / "tests/simulated_loop.py"}', arguments = ["batches"] }}
        compressor.function = "own.py:halve"
        outer = {{ function = "own.py:median", options.log = "calls.jsonl" }}
    """
    (tmp_path / "a.toml").write_text(SITES.replace('"9s", down = "1s"', '"2s", down = "2s"') + tables)
    run = json.loads(simulator(tmp_path, "run", "a.toml", "--json").stdout)
    assert run["error"] is None and run["replicas_identical"]
    calls, weights, staleness = zip(*map(json.loads, (tmp_path / "calls.jsonl").read_text().splitlines()), strict=True)
    counted = [int(height["counted"]) for height in rows(tmp_path / "a-1/heights.csv") if height["counted"] != "0"]
    assert calls == tuple(range(1, len(counted) + 1)) and list(map(len, weights)) == counted
    assert [sum(one) for one in weights] == pytest.approx([1] * len(counted))
    assert max(staleness[0]) == 0 and max(map(max, staleness)) > 0


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ("method = 'co2'", "consist of their own outer steps"),
        ("aggregation = 'encoded-mean'", "leave out `aggregation`"),
    ],
)
def test_a_session_without_a_plain_mean_is_refused(tmp_path, fields, reason):
    (tmp_path / "a.toml").write_text(f"{SITES}tokens = 99\nmodel = 'gpt:1-1-4-4'\nouter.function = 'a.py:f'\n{fields}")
    done = simulator(tmp_path, "run", "a.toml")
    assert done.returncode == 1 and reason in done.stderr


def test_the_guide_goes_from_outer_adam_to_a_plot_against_ternloco(tmp_path):
    page = (PYTHON.parent / "docs/research/own-code.md").read_text()
    page = page.split("\n## Your own outer step\n")[1].split("\n## ")[0]
    function, scenario, command = re.findall(r"(?s)```\w*\n(.*?)```", page)
    (tmp_path / "outer.py").write_text(function)
    (tmp_path / "study.toml").write_text(scenario)
    done = simulator(tmp_path, *command.split()[1:])
    assert done.returncode == 0, done.stderr
    texts = re.findall(
        r"(?s)<text[^>]*>\s*(.*?)\s*</text>", (tmp_path / re.findall(r"`(\S+\.svg)`", page)[0]).read_text()
    )
    assert {"outer.function = built-in", "outer.function = outer.py:adam", "0.01", "0.03", "0.1"} <= set(texts)
    losses = [float(run["validation_loss"]) for run in rows(tmp_path / "study-sweep/sweep.csv")]
    # A model that knows only the frequencies of the text's bytes has a loss of 3.3.
    assert len(set(losses[:3])) == 1 and len(set(losses[3:])) == 3 and max(losses[0], min(losses[3:])) < 3.3
