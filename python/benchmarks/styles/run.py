"""Compares this folder's scripts, as four simulated peers on home links and with three seeds, with plain PyTorch.

`gains` requires that the peers beat one process at equal steps per peer, except with the GAN. `baselines` requires that
they agree with the algorithm in plain PyTorch, within its standard deviation between seeds.
"""

import argparse
import os
import re
import subprocess
import sys
from pathlib import Path
from statistics import mean, stdev

FOLDER = Path(__file__).resolve().parent
STYLES = ["classifier", "transformer", "lstm", "recommender", "recipe", "gan", "muon"]
# This one gains nothing, even from synchronous steps. The manual states that as a limit.
WITHOUT_GAIN = "gan"
SEEDS = [1, 2, 3]
LINK = 'step = "100ms", up = "20Mbit", down = "100Mbit"'
SCENARIO = f"""
name = "Scripts against plain PyTorch"
committee = "elected"
save-model = false
network.latency = "25ms"
peers = [{{ role = "voter", {LINK} }}, {{ role = "contributor", count = 3, {LINK} }}]
sweep.seed = {SEEDS}
"""


def results(name: str, scripts: list[tuple[str, str]]) -> list[tuple[list[float], list[float]]]:
    """For each script and its argument: the peers' results by seed, and those of plain PyTorch."""
    tables = (f"{{ file = '{FOLDER / file}.py', arguments = ['{argument}'] }}" for file, argument in scripts)
    Path(f"{name}.toml").write_text(f"{SCENARIO}sweep.script = [{', '.join(tables)}]\n")
    environment = os.environ | {"DRIFTLESS_PYTHON": sys.executable, "PYTHONPATH": str(FOLDER.parents[1])}
    words = ["driftless-sim", "sweep", f"{name}.toml", "--out", name]
    done = subprocess.run(words, env=environment, capture_output=True, text=True)
    if done.returncode:
        sys.exit(done.stderr)
    logs = (Path(name, f"{run:04}/script-output/peer-0.log") for run in range(len(scripts) * len(SEEDS)))
    pairs = [re.findall(r"together (\S+) alone (\S+)", log.read_text())[-1] for log in logs]
    groups = (pairs[start : start + len(SEEDS)] for start in range(0, len(pairs), len(SEEDS)))
    return [([float(one) for one, _ in group], [float(one) for _, one in group]) for group in groups]


def gains(styles: list[str]) -> bool:
    has_passed = True
    for style, (together, alone) in zip(styles, results("gains", [(one, "") for one in styles]), strict=True):
        print(f"{style}: four peers {mean(together):.4f}, one process {mean(alone):.4f}; by seed {together}, {alone}")
        has_passed &= mean(together) < mean(alone) or style == WITHOUT_GAIN
    return has_passed


def baselines() -> bool:
    has_passed, methods = True, ["diloco", "synchronous"]
    for method, (ours, plain) in zip(
        methods, results("baselines", [("baselines", one) for one in methods]), strict=True
    ):
        apart = max(abs(one - other) for one, other in zip(ours, plain, strict=True))
        print(f"{method}: loss {mean(ours):.4f}, plain {mean(plain):.4f}, apart {apart:.6f}, noise {stdev(plain):.6f}")
        has_passed &= apart < stdev(plain)
    return has_passed


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, epilog="It writes its runs into the working directory.")
    parser.add_argument("check", choices=["gains", "baselines"])
    parser.add_argument("--style", action="append", choices=STYLES, help="only this script; may be repeated")
    arguments = parser.parse_args()
    sys.exit(not (gains(arguments.style or STYLES) if arguments.check == "gains" else baselines()))
