"""Trains one model with Driftless and torchft on capped links, and prints a table.

Each peer gets a network namespace, so this needs root, iproute2 and the packages in requirements.txt.
"""

import argparse
import ast
import contextlib
import json
import os
import signal
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent
# Each is a library and its options.
CONTENDERS = [
    "driftless {}",
    'torchft {"outer_learning_rate": 1.0, "outer_momentum": 0.5}',
]


def shell(line: str) -> str:
    return subprocess.run(line.split(), check=True, stdout=subprocess.PIPE, text=True).stdout


def address(rank: int) -> str:
    return f"10.52.1.{rank + 1}"


@contextlib.contextmanager
def hosts(count: int, upload: str) -> Iterator[list[str]]:
    """Network namespaces on one bridge, each with a capped upload. Their processes are killed at the end."""
    switch, *names = everything = [f"comparison-{os.getpid()}-{number}" for number in range(count + 1)]
    for name in everything:
        shell(f"ip netns add {name}")
    try:
        shell(f"ip -n {switch} link add name bridge0 up type bridge")
        for rank, name in enumerate(names):
            shell(f"ip link add eth0 netns {name} type veth peer name port{rank} netns {switch}")
            shell(f"ip -n {switch} link set port{rank} master bridge0 up")
            shell(f"ip -n {name} addr add {address(rank)}/24 dev eth0")
            for device in ("lo", "eth0"):
                shell(f"ip -n {name} link set {device} up")
            shell(f"tc -n {name} qdisc add dev eth0 root tbf rate {upload} burst 32kb latency 100ms")
        yield names
    finally:
        for name in everything:
            for process in shell(f"ip netns pids {name}").split():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(process), signal.SIGKILL)
            shell(f"ip netns delete {name}")


def start(host: str, library: str, settings: dict[str, Any]) -> subprocess.Popen[str]:
    # torchft tells the other peers its host name, so that name is the address.
    named = ["unshare", "--uts", "sh", "-c", 'echo "$0" >/proc/sys/kernel/hostname && exec "$@"', settings["address"]]
    script = [sys.executable, str(HERE / f"with_{library}.py"), json.dumps(settings)]
    environment = {**os.environ, "GLOO_SOCKET_IFNAME": "eth0", "XDG_DATA_HOME": f"{settings['folder']}/{host}"}
    words = ["ip", "netns", "exec", host, *named, *script]
    return subprocess.Popen(words, stdout=subprocess.PIPE, text=True, env=environment)


def measure(library: str, settings: dict[str, Any]) -> dict[str, float]:
    """The first peer's validation loss and seconds, and the megabytes that a peer sends on average."""
    with tempfile.TemporaryDirectory() as folder, hosts(settings["peers"], settings["upload"]) as names:
        settings = {**settings, "folder": folder}
        first = start(names[0], library, {**settings, "rank": 0, "address": address(0)})
        assert first.stdout is not None
        settings["contact"] = first.stdout.readline().strip()
        for rank in range(1, len(names)):
            start(names[rank], library, {**settings, "rank": rank, "address": address(rank)})
        result = json.loads(first.stdout.readline())
        sent = (json.loads(shell(f"tc -n {name} -s -j qdisc show dev eth0"))[0]["bytes"] for name in names)
        return {**result, "megabytes": statistics.mean(sent) / 1e6}


def lines_of(library: str) -> int:
    """The lines in the body of its `train` function."""
    module = ast.parse((HERE / f"with_{library}.py").read_text())
    (train,) = (node for node in module.body if isinstance(node, ast.FunctionDef))
    return (train.end_lineno or 0) - train.lineno


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("contenders", nargs="*", default=CONTENDERS, help="a library and its options as JSON")
    parser.add_argument("--peers", type=int, default=4)
    parser.add_argument("--steps", type=int, default=1000, help="per peer")
    parser.add_argument("--pace", type=float, default=10, help="the most steps that a peer takes in a second")
    parser.add_argument("--period", type=int, default=50, help="the steps in a round of torchft")
    parser.add_argument("--upload", default="10mbit", help="per peer")
    parser.add_argument("--seeds", type=int, default=1)
    args = parser.parse_args()

    print("| Library and options | Lines | MB sent per peer | Seconds | Validation loss |\n|---|---|---|---|---|")
    for contender in args.contenders:
        library, options = contender.split(maxsplit=1)
        settings = {**vars(args), "options": json.loads(options)}
        runs = [measure(library, {**settings, "seed": seed}) for seed in range(args.seeds)]
        sent, seconds = (statistics.mean(run[key] for run in runs) for key in ("megabytes", "seconds"))
        losses = ", ".join(f"{run['loss']:.3f}" for run in runs)
        print(f"| {contender} | {lines_of(library)} | {sent:.1f} | {seconds:.0f} | {losses} |", flush=True)


if __name__ == "__main__":
    main()
