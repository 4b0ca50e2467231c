"""Measures the README's headline: the speedup of four real nodes on home links, in the tutorial's session."""

import contextlib
import ctypes
import math
import shutil
import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import long_record
import tomllib
from findings import Figure, Findings, figures_and_failures, results, within
from mishaps import network
from real_sessions import LOCAL, TEXT, Node, finish

NEW = "new plays --data=text.txt --seed=1"
# Two cores can give four nodes this many tokens a second each.
SPEED = 2000
ONE_WAY_SECONDS, LATE_SECONDS = 0.05, 10
# The single machine is best with this batch size. The peers' loss should lie between those of its two runs.
BATCH, TOKENS = 16, (2_000_000, 3_000_000)
# The runs have the single machine's seed, and differ because the timing of real processes does.
RUNS = 3
# From linux/sched.h.
CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000


def final_loss(node: Node) -> float:
    return float(results(f"driftless --dir={node.name} eval plays")[-1]["loss"])


def alone() -> Findings:
    def train(tokens: int) -> Figure:
        node = Node(f"{tokens}", ["driftless"], f"{NEW} {LOCAL} --peers=1 --batch={BATCH} --tokens={tokens}")
        node.last_block()
        node.stop()
        return Figure(f"loss after {tokens}", final_loss(node))

    shutil.copy(TEXT, "text.txt")
    yield from ThreadPoolExecutor().map(train, TOKENS)


def tokens_alone(loss: float, losses: list[float]) -> float:
    """The loss is nearly linear in the logarithm of the tokens."""
    return TOKENS[0] * math.pow(TOKENS[1] / TOKENS[0], (losses[0] - loss) / (losses[0] - losses[1]))


def new_homes(count: int) -> list[network.Home]:
    """Moves this process to a network of its own, with this many hosts. Their mounts end with it."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS | CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "cannot create namespaces")
    network.shell("mount --make-rprivate /")
    network.build_core()
    return [network.Home(number, "none", ONE_WAY_SECONDS, None) for number in range(count)]


def one_run(single_losses: list[float]) -> Findings:
    """The single machine is charged only for its tokens, at any batch size."""
    shutil.copy(TEXT, "text.txt")
    manifest = tomllib.loads(subprocess.check_output(f"driftless --dir=0 {NEW} --print-manifest".split(), text=True))
    step = manifest["training"]["batch"] * manifest["model"]["gpt"]["context"]

    homes = new_homes(4)

    def start(number: int, words: str) -> Node:
        host = ["nsenter", f"--net={homes[number].host}"]
        home = f"--up=20Mbit --down=100Mbit --least-step={step * 10**6 // SPEED}"
        return Node(f"{number}", [*host, "driftless"], f"{words} {home}")

    creator = start(0, NEW)
    created = creator.until("founded")
    time.sleep(LATE_SECONDS)
    nodes = [creator, *(start(number, f"join {created['invitation']} --yes") for number in (1, 2, 3))]
    yield from finish(nodes)
    speed = step * statistics.median(one["steps_per_second"] for node in nodes for one in node.all("trained"))
    yield from within("tokens a second", speed, 0.95 * SPEED, 1.01 * SPEED)
    loss, seconds = final_loss(creator), creator.all("block")[-1]["at"] - created["at"]
    tokens = tokens_alone(loss, single_losses)
    yield from within("tokens of one machine", tokens, 0.9 * TOKENS[0], 1.1 * TOKENS[1])
    yield from (Figure("loss", loss), Figure("seconds", seconds), Figure("worth", tokens / SPEED / seconds))


def four_peers() -> Findings:
    """The median of each figure over several runs, against the recorded losses of the single machine."""
    single = long_record.read().get(f"readme/alone-{BATCH}")
    if not single or single.failures:
        yield "the single machine has not been measured: run `./test long readme`"
        return
    runs = []
    for folder in (Path(f"run-{number}") for number in range(RUNS)):
        folder.mkdir()
        with contextlib.chdir(folder):
            figures, failures = figures_and_failures(one_run(list(single.figures.values())))
        print(f"{folder}: {figures}", flush=True)
        runs.append(figures)
        yield from failures
    yield from (Figure(name, statistics.median(run[name] for run in runs)) for name in runs[0])
    speedups = [run["worth"] for run in runs]
    yield from (Figure("lowest worth", min(speedups)), Figure("highest worth", max(speedups)))
