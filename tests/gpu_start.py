"""The checks of `./test long` for the start and the memory of a GPU, on the stand-in of stand_in_gpu.c."""

import json
import math
import os
import random
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from findings import Figure, Findings, within
from needs import ROOT

NEW = "new t --data=text.txt --tokens=10M --seed=1 --threads=1 --listen=127.0.0.1:0 --no-upnp"
LOG, NOTES = Path("driver.log"), Path("notes.txt")


def prepare() -> dict[str, str]:
    """Builds the stand-in in the current folder, and returns the environment that selects it."""
    flags = ["-shared", "-fPIC", "-Wl,-z,nodelete", "-ldl", "-o", "libvulkan.so.1"]
    subprocess.run(["cc", ROOT / "tests/stand_in_gpu.c", *flags], check=True)
    shutil.copy(ROOT / "compute/data/tinyshakespeare.txt", "text.txt")
    renderer = str(max(Path("/usr/share/vulkan/icd.d").glob("lvp_icd*")))
    driver = {"VK_DRIVER_FILES": renderer, "VK_ICD_FILENAMES": renderer, "NODEVICE_SELECT": "1", "LP_NUM_THREADS": "1"}
    return os.environ | driver | {"LD_LIBRARY_PATH": os.getcwd(), "STAND_IN_LOG": str(LOG), "WGPU_DEBUG": "0"}


@contextmanager
def node(folder: str, words: str, environment: dict[str, str]) -> Iterator[subprocess.Popen[bytes]]:
    print("$ driftless", words, flush=True)
    LOG.write_text("")
    command = ["driftless", f"--dir={folder}", "--json", "-v", *words.split()]
    with (
        NOTES.open("w") as notes,
        subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=notes) as program,
    ):
        try:
            yield program
        finally:
            program.kill()


def events(program: subprocess.Popen[bytes], name: str) -> Iterator[Any]:
    for event in map(json.loads, program.stdout or ()):
        if event["event"] == "error" or "offline" in event.get("reason", ""):
            raise RuntimeError(event)
        if event["event"] == name:
            yield event
    raise RuntimeError(NOTES.read_text())


def dry_start(folder: str, words: str, environment: dict[str, str]) -> bool:
    """Sizes and tunes without computing anything, so the start ends at its self-test. Returns whether it fits."""
    with node(folder, words, environment | {"STAND_IN_DRY": "all"}) as program:
        said = program.communicate()[0].decode() + NOTES.read_text()
    if "does not have enough memory" in said:
        return False
    if "failed its self-test" not in said:
        raise RuntimeError(said)
    return True


def logged(kind: str) -> list[list[str]]:
    return [values for first, *values in map(str.split, LOG.read_text().splitlines()) if first == kind]


def starts() -> Findings:
    environment = prepare() | {"STAND_IN_MIB": "5200"}
    for name, words in ("first", f"{NEW} --period=4 --model=gpt:gpt2 --batch=64 --device=gpu"), ("second", "run"):
        if not dry_start("gpt2", words, environment):
            yield f"the {name} start lacks memory"
        shaders = [digest for (digest,) in logged("shader")]
        yield Figure(f"pipelines of the {name} start", len(shaders))
        yield from within(f"repeated pipelines of the {name} start", len(shaders) - len(set(shaders)), 0, 0)
    # Timing one kernel takes four.
    yield from within("submissions of the second start", len(logged("submit")), 0, 3)
    yield from within("MiB on the GPU", max(int(own) for own, _ in logged("memory")) / 2**20, 2600, 5200)

    # Kernels are timed on the buffers that training then uses.
    losses = []
    for device in "cpu", "gpu":
        words = f"{NEW} --period=4 --model=gpt:1-1-8-8 --batch=1 --stop-at=400 --device={device}"
        with node(device, words, environment) as program:
            losses.append(next(events(program, "evaluated"))["loss"])
    yield from within("difference from the CPU's loss after tuning", abs(losses[0] - losses[1]), 0, 0.001)


def set_limit(folder: str, megabytes: int) -> None:
    subprocess.run(["driftless", f"--dir={folder}", "set", f"--memory={megabytes}MB"], check=True, capture_output=True)


def train(program: subprocess.Popen[bytes], period: int) -> None:
    """Waits for three rounds."""
    steps = (event["step"] for event in events(program, "trained"))
    end = next(steps) + 3 * period
    next(step for step in steps if step >= end)


def peak_memory(folder: str, model: str, limit: int, environment: dict[str, str]) -> tuple[float | None, float]:
    """The peak resident memory, unless the start is refused, and what `new` has stated, in MB.

    The stand-in's buffers are part of the process.
    """
    set_limit(folder, limit)
    # Each of a model's fragments takes a step of the period.
    period = 10 if "llama:135m" in model else 4
    fits = dry_start(folder, f"{NEW} --period={period} {model} --device=gpu", environment)
    number, unit = re.findall(r"needs (\S+) (\S+) of memory and", NOTES.read_text())[0]
    stated = float(number) * (1000 if unit == "GB" else 1)
    if not fits:
        return None, stated
    with node(folder, "run", environment) as program:
        train(program, period)
        # It writes a checkpoint first.
        program.terminate()
        list(program.stdout or ())
        peak = os.wait4(program.pid, 0)[2].ru_maxrss * 1024 / 1e6
    return peak, stated


def sessions() -> Iterator[tuple[str, int]]:
    """The flags of a model, and a limit in MB."""
    yield "--model=gpt:small --batch=64", 2000
    yield "--model=gpt:gpt2 --batch=64", 8000
    subprocess.run(["driftless", "--dir=1", "export", "--out=base"], check=True)
    yield "--from=base --lora --batch=16", 3000
    yield "--model=llama:135m --batch=8 --gpu-f16", 7000
    seeded = random.Random(115)
    for method in "co2", "muloco", "streaming-diloco", "tern-loco":
        layers, heads, context = seeded.randint(4, 8), seeded.randint(6, 8), seeded.choice([256, 512])
        model = f"--model=gpt:{layers}-{heads}-{64 * heads}-{context} --batch={seeded.randint(16, 64)}"
        yield f"{model} --method={method}", seeded.randint(2200, 4000)


def memory() -> Findings:
    environment = prepare() | {"STAND_IN_SHARED": "1", "STAND_IN_MIB": "99000", "STAND_IN_DRY": "large"}
    of_limit, of_stated = [], []
    for index, (model, limit) in enumerate(sessions()):
        peak, stated = peak_memory(str(index), model, limit, environment)
        if peak is None:
            yield from within(f"MB stated for refused session {index}", stated, limit, math.inf)
            continue
        print(f"limit {limit} MB, stated {stated:.0f} MB, peak {peak:.0f} MB", flush=True)
        of_limit.append(100 * peak / limit)
        of_stated.append(100 * peak / stated)
    yield from within("highest percentage of the limit", max(of_limit), 0, 100)
    yield from within("highest percentage of the stated memory", max(of_stated), 0, 115)
    yield Figure("lowest percentage of the stated memory", min(of_stated))
