"""Measures what exchanges cost at about 124 million parameters: the time for which they block the training thread,
the node's CPU time, and its peak memory. It needs Linux, and about 5 GB of memory.

A lone peer trains with TernLoCo. A script's steps sleep, and whatever else its loop takes is blocked time. The built-in
engine steps on threads of its own, so its blocked time is the CPU time of the thread that waits for them.
Times are medians over the rounds, which leaves checkpoints out.
"""

import argparse
import json
import os
import re
import statistics
import subprocess
import tempfile
import time
from collections.abc import Generator, Iterator
from itertools import islice, pairwise
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).parents[2]
ROUNDS, PERIOD, STEP_SECONDS = 5, 100, 0.1


class Cost(NamedTuple):
    """Seconds and bytes."""

    blocked: float
    cpu: float
    memory: int


def cpu_seconds(task: Path) -> float:
    return sum(map(int, (task / "stat").read_text().rpartition(")")[2].split()[11:13])) / os.sysconf("SC_CLK_TCK")


def cost_so_far(pid: int) -> Cost:
    process = Path(f"/proc/{pid}")
    threads = {"steps": 0.0, "blocked": 0.0}
    for task in process.glob("task/*"):
        try:
            if (name := (task / "comm").read_text().strip()).startswith("compute"):
                threads["blocked" if name == "compute" else "steps"] += cpu_seconds(task)
        except OSError:
            continue
    (peak,) = re.findall(r"VmHWM:\s*(\d+)", (process / "status").read_text())
    return Cost(threads["blocked"], cpu_seconds(process) - threads["steps"], 1024 * int(peak))


def per_round(totals: Iterator[Cost]) -> Cost:
    """The first round fills the buffers."""
    marks = list(islice(totals, 1, ROUNDS + 2))
    blocked, cpu = (statistics.median(b[field] - a[field] for a, b in pairwise(marks)) for field in (0, 1))
    return Cost(blocked, cpu, marks[-1].memory)


def built_in(folder: str, codec: str) -> Generator[Cost, None, None]:
    words = f"driftless --dir {folder} new test --no-upnp --listen 127.0.0.1:0 --threads 2 --device cpu --force"
    # A longer text would have a validation set that takes minutes.
    Path(folder, "text.txt").write_bytes((ROOT / "compute/data/tinyshakespeare.txt").read_bytes()[:1000])
    new = [*words.split(), "--data", f"{folder}/text.txt"]
    settings = f"--model gpt:10-16-1024-8 --batch 1 --method tern-loco --codec {codec} --period 10 --stop-at 1M"
    manifest = subprocess.check_output([*new, *settings.split(), "--print-manifest"], text=True)
    # Muon would make the run ten times as long.
    manifest = re.sub(r"\n\[training.optimizer.muon\]\n.*\n", 'optimizer = "adamw"\n', manifest)
    manifest = re.sub(r"\nperiod = \d+", "\nperiod = 5", re.sub(r"\nfragments = \d+", "\nfragments = 5", manifest))
    Path(folder, "test.toml").write_text(manifest)
    with subprocess.Popen([*new, "--manifest", f"{folder}/test.toml", "--json"], stdout=subprocess.PIPE) as node:
        try:
            updates = (event for event in map(json.loads, node.stdout or []) if event["event"] == "announced")
            yield from (cost_so_far(node.pid) for _ in islice(updates, 0, None, 5))
        finally:
            node.kill()


def script(folder: str, codec: str) -> Generator[Cost, None, None]:
    import torch

    import driftless

    model = torch.nn.ParameterList(torch.randn(768, 1615) for _ in range(100))
    moves = torch.randn(768 * 1615 + 1000) * 1e-3
    options = {"method": "tern-loco", "codec": codec, "period": PERIOD, "listen": "127.0.0.1:0", "no_upnp": True}
    optimizer, blocked = torch.optim.SGD(model.parameters()), 0.0
    with driftless.create("test", model, optimizer, dataset_size=10**6, batch_size=1, dir=folder, **options) as peer:
        batches, loss = peer.batches(range(10**6)), torch.ones(())
        for step in range(10**6):
            begun = time.perf_counter()
            next(batches)
            blocked += time.perf_counter() - begun
            # Every tensor moves in every round, or its update would be zeros.
            for tensor in model[step % PERIOD :: PERIOD]:
                tensor.data.view(-1).add_(moves[step % 1000 :][: tensor.numel()])
            time.sleep(STEP_SECONDS)
            begun = time.perf_counter()
            peer.step(loss)
            blocked += time.perf_counter() - begun
            if step % PERIOD == PERIOD - 1:
                yield cost_so_far(peer._member.node._process.pid)._replace(blocked=blocked)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--engine", choices=["built-in", "script"], default="built-in")
    parser.add_argument("--codec", default="ternary-116")
    args = parser.parse_args()
    os.environ["OMP_NUM_THREADS"] = "1"
    with tempfile.TemporaryDirectory() as folder:
        totals = (script if args.engine == "script" else built_in)(folder, args.codec)
        blocked, cpu, memory = per_round(totals)
        totals.close()
    print(f"a round: {blocked:.2f} s blocked, {cpu:.2f} s of CPU time, {memory / 1e9:.2f} GB at the peak")


if __name__ == "__main__":
    main()
