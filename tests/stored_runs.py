"""The speedups of simulated peers. Training takes hours, so their runs are stored with a fingerprint of the code."""

import gzip
import subprocess
from pathlib import Path

from findings import Findings, Stale, figures_in
from long_checks import install
from needs import PYTHON, ROOT

DICTIONARY = "/usr/share/dictd/gcide.dict.dz"
PYTHON_MANUAL = "/usr/share/doc/python3.11/html/_sources"
SMOLLM2 = "SmolLM2-135M"
FIGURES = "peers have a speedup of {worth} .estimate: (?:{estimate}|none).*, {rounds} rounds, "
# The simulator's error for a run that it would have to train.
STALE = "no stored run is current"


def text_of(source: str) -> bytes:
    if source == DICTIONARY:
        return gzip.decompress(Path(source).read_bytes())
    return b"".join(map(Path.read_bytes, sorted(Path(source).rglob("*.txt"))))


def speedup(options: str, source: str, *, may_train: bool) -> Findings:
    """A finished run is stored at once, so training that was stopped continues from there."""
    Path("text.txt").write_bytes(text_of(source))
    Path("models").symlink_to(ROOT / "simulations/models")
    if SMOLLM2 in options:
        install()
        files = (f"--include=*.{kind}" for kind in ("json", "safetensors", "txt"))
        subprocess.run(
            [PYTHON / "hf", "download", f"HuggingFaceTB/{SMOLLM2}", f"--local-dir={SMOLLM2}", *files], check=True
        )
    command = f"driftless-sim table worth --data=text.txt {options}{'' if may_train else ' --no-training'}"
    print("$", command, flush=True)
    stored = f"--results={ROOT / 'docs/assets/worth.jsonl'}"
    errors = None if may_train else subprocess.STDOUT
    done = subprocess.run([*command.split(), stored], stdout=subprocess.PIPE, stderr=errors, text=True)
    print(done.stdout, end="")
    if STALE in done.stdout:
        yield Stale()
    elif done.returncode:
        yield f"{command}: exit code {done.returncode}"
    else:
        yield from figures_in(done.stdout, FIGURES)
