"""Measures the time that Driftless adds to a training loop, and the node's memory, with GPT-2 (124M parameters).

One peer trains for two periods. The second is measured, since it has one exchange of every fragment.
"""

import argparse
import statistics
import tempfile
import time
from pathlib import Path

import torch
from torch.utils.data import TensorDataset
from transformers import GPT2Config, GPT2LMHeadModel

import driftless


def node_memory(folder: str) -> dict[str, int]:
    """The Vm fields of the node's /proc status, in bytes."""
    (process,) = (path for path in Path("/proc").glob("[0-9]*") if f"--dir={folder}".encode() in command_line(path))
    fields = (line.split() for line in (process / "status").read_text().splitlines() if line.startswith("Vm"))
    return {name.rstrip(":"): 1024 * int(kilobytes) for name, kilobytes, _ in fields}


def command_line(process: Path) -> bytes:
    try:
        return (process / "cmdline").read_bytes()
    except OSError:
        return b""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tokens", type=int, default=64, help="the tokens of one step")
    parser.add_argument("--period", type=int, default=100)
    parser.add_argument("--device", default="cpu")
    args = parser.parse_args()

    model = GPT2LMHeadModel(GPT2Config()).to(args.device)
    optimizer = torch.optim.AdamW(model.parameters(), lr=1e-4, fused=True)
    dataset = TensorDataset(torch.randint(50_000, (1000, args.tokens)))
    options = {"period": args.period, "listen": "127.0.0.1:0", "no_upnp": True}
    training, added, resident = [], [], []
    with (
        tempfile.TemporaryDirectory() as folder,
        driftless.create("overhead", model, optimizer, dataset_size=1000, batch_size=1, dir=folder, **options) as peer,
    ):
        batches = peer.batches(dataset)
        for _ in range(2 * args.period):
            asked = time.perf_counter()
            ids = next(batches)[0].to(args.device)
            begun = time.perf_counter()
            loss = model(ids, labels=ids).loss
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()
            loss.item()
            done = time.perf_counter()
            peer.step(loss)
            training.append(done - begun)
            added.append(begun - asked + time.perf_counter() - done)
            resident.append(node_memory(folder)["VmRSS"])
        peak = node_memory(folder)["VmHWM"]

    training, added, resident = (values[args.period :] for values in (training, added, resident))
    parameters, step = sum(tensor.numel() for tensor in model.parameters()), statistics.median(training)
    print(f"a step takes {step:.2f} s")
    print(f"added to the median step: {statistics.median(added) / step:.2%}")
    print(f"added overall: {sum(added) / sum(training):.2%}, {sum(added):.1f} s per period")
    print(f"the node's bytes per parameter: median {statistics.median(resident) / parameters:.1f}", end=", ")
    print(f"peak {peak / parameters:.1f}")


if __name__ == "__main__":
    main()
