"""Checks that no honest member slows a session down. Each seed draws unequal, late and distant machines.

The session is simulated with all of them, and without each in turn. Both runs are timed until they reach the higher of
their best validation losses. The models are tiny, but take as many steps a second as real ones.
"""

import argparse
import itertools
import json
import math
import os
import random
import re
import statistics
import struct
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

TEXT = Path(__file__).resolve().parent.parent / "compute/data/tinyshakespeare.txt"
MAX_RATIO = 1.05
# A ratio is the mean of so many runs. With a script's AdamW, the training's seed alone can move it by over 0.1.
RUNS = {"scratch": 1, "lora": 1, "script": 3}
CONTEXT, BATCH, STEPS = 16, 4, 2400
FASTEST_STEP_MS = 66
MODEL = f"gpt:2-2-16-{CONTEXT}"
GPT = f"model = '{MODEL}'\n"

# The seconds and the loss of each validation.
Curve = list[tuple[float, float]]


@dataclass(frozen=True, order=True)
class Machine:
    start_seconds: int
    step_ms: int


def draw(seed: int) -> tuple[list[Machine], int]:
    """The machines in the order in which they start, and their round trip in milliseconds."""
    lot = random.Random(seed)
    steps = [FASTEST_STEP_MS, *(int(FASTEST_STEP_MS * 100 ** lot.random()) for _ in range(lot.randint(1, 3)))]
    lot.shuffle(steps)
    starts = [0, *lot.sample(range(1, 40), len(steps) - 1)]
    return sorted(map(Machine, starts, steps)), lot.randint(10, 300)


def output_of(command: str, folder: str) -> str:
    done = subprocess.run(command.split(), cwd=folder, capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(f"{command}: {done.stderr}")
    return done.stdout


def script_settings() -> str:
    """The simulator cannot run a script, so its GPT trains with AdamW and the method that `new` gives to a script."""
    with tempfile.TemporaryDirectory() as folder:
        header = json.dumps({"w": {"dtype": "F32", "shape": [4096], "data_offsets": [0, 16384]}}).encode()
        Path(folder, "w").write_bytes(struct.pack("<Q", len(header)) + header + bytes(16384))
        new = f"driftless new x --dir=d --tensors=w --dataset-size={BATCH * STEPS} --batch={BATCH} --epochs=1"
        manifest = output_of(f"{new} --print-manifest", folder)
    # The excluded extensions name the creator, or need it.
    tables = re.findall(r"^\[((?:method\.|extensions\.(?!owner|recovery))[^[]*)", manifest, re.MULTILINE)
    # PyTorch initializes a layer of this width at about this scale.
    optimizer = "[session]\ninit_scale = 0.15\n[session.training]\noptimizer = 'adamw'\nlearning_rate = 0.01\n"
    return GPT + optimizer + "".join(f"[session.{table}" for table in tables)


def lora_settings(folder: str) -> str:
    """Pretrains the base model on a text that runs backwards, so that adapters have much to learn."""
    Path(folder, "text.txt").write_text(TEXT.read_text()[:200_000][::-1])
    new = f"new x --model={MODEL} --data=text.txt --tokens=60000 --stop-at=60000 --seed=1 --batch={BATCH} --period=50"
    output_of(f"driftless --dir=d {new} --device=cpu --no-upnp --listen=127.0.0.1:0", folder)
    output_of("driftless --dir=d export --out=base", folder)
    return f"from = '{folder}/base'\nlora = 4\n"


def simulate(settings: str, seed: int, machines: list[Machine], round_trip: int) -> Curve:
    """The first machine creates the session."""
    created = machines[0].start_seconds
    interval = max(1, int(STEPS / sum(1 / machine.step_ms for machine in machines) / 40))
    scenario = (
        f"name = 'x'\nseed = {seed}\nmethod = 'auto'\nforecast = false\ncommittee = 'elected'\nreal-costs = true\n"
        f"data = '{TEXT}'\ntokens = {CONTEXT * BATCH * STEPS}\nbatch = {BATCH}\n"
        f"validate-every = '{interval}ms'\nvalidation-windows = 300\nlimit = '{9000 * interval}ms'\n"
        f"{settings}\n[network]\nlatency = '{500 * round_trip}us'\n"
    )
    for index, machine in enumerate(machines):
        scenario += (
            f"[[peers]]\nrole = '{'contributor' if index else 'voter'}'\nstep = '{machine.step_ms}ms'\n"
            f"start = '{machine.start_seconds - created}s'\nup = '20Mbit'\ndown = '100Mbit'\nkeep-history = false\n"
        )
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "x.toml").write_text(scenario)
        printed = output_of("driftless-sim run x.toml --json", folder)
    return [(created + one["seconds"], one["loss"]) for one in json.loads(printed.splitlines()[-1])["validation"]]


def seconds_to(target: float, curve: Curve) -> float:
    for (began, before), (ended, after) in itertools.pairwise(curve):
        if after <= target < before:
            return began + (ended - began) * (before - target) / (before - after)
    return math.nan


def ratios_of(settings: str, seed: int, machines: list[Machine], round_trip: int) -> list[float]:
    """For each machine, the time with it divided by the time without it."""
    together, ratios = simulate(settings, seed, machines, round_trip), []
    for machine in machines:
        without = simulate(settings, seed, [other for other in machines if other != machine], round_trip)
        target = max(min(loss for _, loss in curve) for curve in (together, without))
        ratios.append(seconds_to(target, together) / seconds_to(target, without))
    return ratios


def check(kind: str, settings: str, seed: int) -> bool:
    machines, round_trip = draw(seed)
    runs = [ratios_of(settings, seed + 1000 * run, machines, round_trip) for run in range(RUNS[kind])]
    ratios = [statistics.fmean(same) for same in zip(*runs, strict=True)]
    holds = all(ratio <= MAX_RATIO for ratio in ratios)
    each = (f"{one.step_ms} ms from {one.start_seconds} s: {it:.2f}" for one, it in zip(machines, ratios, strict=True))
    print(f"{'ok' if holds else 'MISSED'} {kind} {seed}, round trip {round_trip} ms; {'; '.join(each)}", flush=True)
    return holds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seeds", nargs="*", type=int, default=range(12), help="[default: 0 to 11]")
    parser.add_argument("--only", choices=RUNS)
    args = parser.parse_args()
    chosen = [args.only] if args.only else list(RUNS)
    with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor(os.cpu_count()) as pool:
        settings = {"scratch": GPT, "lora": lora_settings(folder), "script": script_settings()}
        cells = [pool.submit(check, kind, settings[kind], seed) for kind in chosen for seed in args.seeds]
    if missed := sum(not cell.result() for cell in cells):
        raise SystemExit(f"a member lengthened the time to a loss by more than 5% in {missed} of {len(cells)} sessions")


if __name__ == "__main__":
    main()
