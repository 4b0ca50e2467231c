"""Trains copies of one default session with the built-in engine and through PyTorch, in turns on one CPU thread.

Both are timed by the CPU time of all their processes, without Python's imports.
"""

import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import torch
import transformers.models.gpt2.modeling_gpt2  # noqa: F401

sys.path.insert(0, str(Path(__file__).parents[1]))
import driftless.__main__
import driftless._language
from driftless._device import has_bfloat16

NODE = ["--listen=127.0.0.1:0", "--no-upnp", "--threads=1", "--device=cpu"]
MIN_RATIO, MAX_LOSS_DIFFERENCE = 0.5, 0.05


def command(folder: Path, *words: str) -> list[Any]:
    printed = subprocess.check_output(["driftless", "--json", f"--dir={folder}", *words])
    return [json.loads(line) for line in printed.splitlines()]


def create(folder: Path, flags: list[str]) -> str:
    """Returns the invitation. The creator is slowed down, so that it stops before its first update."""
    words = ["driftless", "--json", f"--dir={folder}", "new", "speed", "--seed=1", "--least-step=1000000"]
    with subprocess.Popen([*words, *NODE, *flags], stdout=subprocess.PIPE) as creator:
        invitation = next(one["invitation"] for one in map(json.loads, creator.stdout) if one["event"] == "founded")
        creator.terminate()
        creator.communicate()
    return invitation


def measure(name: str, session: Path, train: Callable[[Path], object]) -> tuple[float, float]:
    """The counted tokens per CPU second, and the final validation loss."""
    with tempfile.TemporaryDirectory() as parent:
        folder = shutil.copytree(session, Path(parent, "copy"))
        begun = sum(os.times()[:4])
        train(folder)
        seconds = sum(os.times()[:4]) - begun
        slots = [slot for block in command(folder, "history") for slot in block.get("closed", [])]
        updates = [one["tokens"] for slot in slots if slot["stream"] == 0 for one in slot["counted"]]
        speed, loss = sum(updates) / seconds, command(folder, "eval", "--windows=256")[-1]["loss"]
    print(f"{name}: {sum(updates)} tokens in {len(updates)} rounds, {speed:.0f} per CPU second, loss {loss:.4f}")
    return speed, loss


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Other flags go to `driftless new`.")
    parser.add_argument("text")
    parser.add_argument("--pairs", type=int, default=3)
    parser.add_argument("--stop-at", type=int, default=80_000, help="in tokens")
    arguments, flags = parser.parse_known_args()
    ratios, differences = [], []
    with tempfile.TemporaryDirectory() as parent:
        session = Path(parent, "session")
        join = ["join", create(session, [f"--data={arguments.text}", f"--stop-at={arguments.stop_at}", *flags]), *NODE]
        for _ in range(arguments.pairs):
            built_in = measure("built-in", session, lambda folder: command(folder, "run", *NODE))
            pytorch = measure("PyTorch", session, lambda folder: driftless.__main__.main([*join, f"--dir={folder}"]))
            ratios.append(pytorch[0] / built_in[0])
            differences.append(pytorch[1] - built_in[1])
    ratio, difference = statistics.median(ratios), statistics.median(differences)
    print(f"PyTorch has {ratio:.2f} of the built-in engine's speed, and its loss differs by {difference:+.3f}")
    if is_exempt := has_bfloat16(torch.device("cpu")):
        print("the speed is not checked, since the built-in engine may use this CPU's bfloat16")
    sys.exit((ratio < MIN_RATIO and not is_exempt) or abs(difference) > MAX_LOSS_DIFFERENCE)


if __name__ == "__main__":
    main()
