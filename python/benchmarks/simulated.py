"""Checks the simulator with the image classifier among the examples.

python simulated.py failures     # 16 peers with power cuts, twice with one seed and once with another
python simulated.py agreement    # four simulated peers against four real ones on loopback
python simulated.py cpu          # a run's CPU time against that of its steps and imports in one process
"""

import csv
import functools
import json
import multiprocessing
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import torch
from safetensors.torch import load_file

PYTHON = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(PYTHON), str(PYTHON / "examples")]
os.environ |= {"PYTHONPATH": str(PYTHON), "DRIFTLESS_PYTHON": sys.executable, "OMP_NUM_THREADS": "1"}

import image_classifier as example  # noqa: E402

import driftless  # noqa: E402

MNIST = [PYTHON / "tests/data" / name for name in ("t10k-images-idx3-ubyte.gz", "t10k-labels-idx1-ubyte.gz")]
# Real nodes stretch their steps to this, so that their speed is the simulated one even on a busy machine.
STEP_MS = 250
SEEDS = (1, 2, 3)


def printed(*words):
    return [json.loads(line) for line in subprocess.check_output([*map(str, words)]).splitlines()]


def simulate(out, *words):
    """The summary of a run, and its peers."""
    summary = printed("driftless-sim", "script", "--json", f"--out={out}", *words)[-1]
    return summary, list(csv.DictReader(Path(out, "peers.csv").read_text().splitlines()))


@torch.no_grad()
def quality(folder):
    """The validation loss and the accuracy of a saved model."""
    model, validation = example.cnn().eval(), example.read_mnist(*MNIST)[1]
    model.load_state_dict(load_file(Path(folder, "model.safetensors")))
    x, y = validation.tensors
    return torch.nn.functional.cross_entropy(model(x), y).item(), example.accuracy(model, validation)


def failures():
    runs = []
    for out, seed in (("first", 1), ("again", 1), ("other", 2)):
        options = ("--peers=16", "--step=1s", "--fails-every=80s", f"--seed={seed}")
        summary, peers = simulate(out, *options, example.__file__, *MNIST, "--epochs=5")
        crashes, accuracy = sum(int(peer["crashes"]) for peer in peers), quality(f"{out}/final-model")[1]
        print(f"{out}: {crashes} power cuts, accuracy {100 * accuracy:.1f}%, digest {summary['digest'][:16]}")
        runs.append((summary["digest"], summary["trace"], crashes >= 8 and accuracy > 0.95))
    return runs[0] == runs[1] and runs[0][0] != runs[2][0] and all(is_good for _, _, is_good in runs)


def seeded(seed, *words):
    """Runs the example, with the same initial weights and order of samples whether it is simulated or not."""
    torch.manual_seed(int(seed))
    driftless.create = functools.partial(driftless.create, seed=seed, least_step=1000 * STEP_MS)
    driftless.join = functools.partial(driftless.join, least_step=1000 * STEP_MS)
    sys.argv[1:] = [*map(str, MNIST), "--peers=4", *words]
    example.main()


def real_peer(seed, folder, *words):
    """Also keeps the events of its node."""
    folder.mkdir()
    (folder / "config.toml").write_text('listen = ["127.0.0.1:0"]\nupnp = false\n')
    start = subprocess.Popen

    def keeping_events(words, **options):
        if options.get("start_new_session"):
            options["stdout"] = (folder / "events").open("w")
        return start(words, **options)

    subprocess.Popen = keeping_events
    sys.stdout = sys.stderr = (folder / "output").open("w", buffering=1)
    seeded(seed, f"--dir={folder}", *words)


def events(folder):
    path = folder / "events"
    return [json.loads(line) for line in path.read_text().split("\n")[:-1]] if path.exists() else []


def real(seed):
    folders, peers, words = [Path(f"real-{seed}-{peer}") for peer in range(4)], [], []
    try:
        for folder in folders:
            peers.append(multiprocessing.get_context("fork").Process(target=real_peer, args=(seed, folder, *words)))
            peers[-1].start()
            while not words and peers[0].is_alive():
                time.sleep(0.2)
                words = [f"--join={one['invitation']}" for one in events(folder) if one["event"] == "founded"]
        for peer, folder in zip(peers, folders, strict=True):
            peer.join(600)
            assert peer.exitcode == 0, (folder / "output").read_text()
    finally:
        for folder in folders:
            subprocess.run(["driftless", "stop", f"--dir={folder}"], capture_output=True)
    printed("driftless", "--json", f"--dir={folders[0]}", "export", f"--out=model-{seed}")
    blocks = [one for one in events(folders[0]) if one["event"] == "block"]
    return {
        "loss": quality(f"model-{seed}")[0],
        "blocks": len(blocks),
        # Each update goes to the three other peers.
        "update bytes": 3 * sum(block["counted_bytes"] for block in blocks),
        "all bytes": sum(max(one["bytes_sent"] for one in events(folder)) for folder in folders),
    }


def simulated(seed):
    summary, peers = simulate(f"run-{seed}", f"--step={STEP_MS}ms", f"--seed={seed}", __file__, "seeded", seed)
    return {
        "loss": quality(f"run-{seed}/final-model")[0],
        "blocks": summary["heights"],
        "update bytes": sum(int(peer["blobs_sent"]) for peer in peers),
        "all bytes": summary["wire_bytes"],
    }


def agreement():
    # The forked peers share the imports of an optimizer.
    torch.optim.AdamW(example.cnn().parameters())
    pairs, ratios = [(simulated(seed), real(seed)) for seed in SEEDS], {}
    print(*pairs, sep="\n")
    for name in pairs[0][0]:
        ours, theirs = (statistics.mean(pair[side][name] for pair in pairs) for side in (0, 1))
        ratios[name] = ours / theirs
        print(f"{name}: simulated {ours:.4f}, real {theirs:.4f}, ratio {ratios[name]:.3f}")
    return all(abs(ratio - 1) <= 0.1 for ratio in ratios.values())


def alone(steps):
    """The example's loop in plain PyTorch."""
    dataset, model = example.read_mnist(*MNIST)[0], example.cnn()
    optimizer = torch.optim.AdamW(model.parameters(), lr=5e-3)
    scheduler = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, int(steps))
    sampler = torch.utils.data.RandomSampler(dataset, num_samples=32 * int(steps))
    for x, y in torch.utils.data.DataLoader(dataset, 32, sampler=sampler):
        loss = torch.nn.functional.cross_entropy(model(x), y)
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
        scheduler.step()


def with_cpu_time(function, *arguments):
    before, result = sum(os.times()[2:4]), function(*arguments)
    return result, sum(os.times()[2:4]) - before


def cpu():
    ratios = []
    for count in (4, 16):
        words = (f"--peers={count}", "--step=10ms", example.__file__, *MNIST, "--epochs=30")
        (_, peers), ours = with_cpu_time(simulate, "run", *words)
        steps = sum(int(peer["steps"]) for peer in peers)
        _, plain = with_cpu_time(printed, sys.executable, __file__, "alone", steps)
        ratios.append(ours / plain)
        print(f"{count} peers: {steps} steps, simulated {ours:.1f} s, alone {plain:.1f} s, ratio {ratios[-1]:.2f}")
    return max(ratios) <= 1.3


if __name__ == "__main__":
    torch.set_num_threads(1)
    match sys.argv[1:]:
        case ["seeded" | "alone" as name, value]:
            globals()[name](value)
        case ["failures" | "agreement" | "cpu" as name]:
            with tempfile.TemporaryDirectory() as scratch:
                os.chdir(scratch)
                sys.exit(not globals()[name]())
        case _:
            sys.exit(__doc__)
