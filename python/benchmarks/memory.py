"""Runs a creator for a few steps, and prints its memory, its disk use and the time of a step. Linux only."""

import argparse
import json
import os
import re
import signal
import subprocess
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

NODE = ["--device=cpu", "--listen=127.0.0.1:0", "--no-upnp"]


def cpu_seconds(process: int) -> float:
    fields = Path(f"/proc/{process}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def gigabytes(process: int, field: str) -> float:
    """Zero once the process has exited."""
    return sum(map(int, re.findall(rf"{field}:\s*(\d+)", Path(f"/proc/{process}/status").read_text()))) * 1024 / 1e9


def on_disk(folder: str) -> float:
    return int(subprocess.run(["du", "-s", "--block-size=1", folder], capture_output=True).stdout.split()[0]) / 1e9


@contextmanager
def sampled(measure: Callable[[], float]) -> Iterator[list[float]]:
    samples, done = [0.0], threading.Event()

    def sample() -> None:
        while not done.wait(0.2):
            samples.append(measure())

    sampler = threading.Thread(target=sample)
    sampler.start()
    try:
        yield samples
    finally:
        done.set()
        sampler.join()


@contextmanager
def partner(invitation: str, uplink: str) -> Iterator[None]:
    with tempfile.TemporaryDirectory() as folder:
        join = ["driftless", f"--dir={folder}", "join", invitation, "--yes", f"--up={uplink}", "--threads=1", *NODE]
        with subprocess.Popen(join, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as peer:
            try:
                yield
            finally:
                peer.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, usage="%(prog)s [OPTIONS] OPTIONS_OF_NEW")
    parser.add_argument("--steps", type=int, default=3, help="at least 2, since the first is not timed")
    parser.add_argument("--partner", metavar="RATE", help="adds a peer with this uplink, which delays certificates")
    args, options = parser.parse_known_args()
    with tempfile.TemporaryDirectory() as folder, tempfile.TemporaryFile("w+") as notes:
        new = ["driftless", "--json", f"--dir={folder}", "new", "memory", *options, *NODE]
        new.append(f"--peers={2 if args.partner else 1}")
        with subprocess.Popen(new, stdout=subprocess.PIPE, stderr=notes) as creator:
            marks, is_stopping = [], False
            # Unlike a mapped base model, anonymous memory cannot be taken back by the system.
            with (
                sampled(lambda: gigabytes(creator.pid, "RssAnon")) as anonymous,
                sampled(lambda: on_disk(folder)) as disk,
                ExitStack() as partners,
            ):
                for event in map(json.loads, creator.stdout or []):
                    if event["event"] == "error":
                        raise SystemExit(event["text"])
                    if event["event"] == "founded" and args.partner:
                        partners.enter_context(partner(event["invitation"], args.partner))
                    if event["event"] == "trained" and not is_stopping:
                        marks.append((event["step"], event["at"], cpu_seconds(creator.pid)))
                        is_stopping = len(marks) > 1 and event["step"] >= args.steps
                        if is_stopping:
                            # It writes a checkpoint first.
                            os.kill(creator.pid, signal.SIGTERM)
            peak = os.wait4(creator.pid, 0)[2].ru_maxrss * 1024 / 1e9
        notes.seek(0)
        planned, planned_disk = re.findall(r"needs (\S+ \S+) of memory and (\S+ \S+) of disk", notes.read())[0]
    steps, seconds, cpu = (last - first for first, last in zip(marks[0], marks[-1], strict=True))
    print(f"memory: planned {planned}, peak {peak:.2f} GB, anonymous {max(anonymous):.2f} GB")
    print(f"disk: planned {planned_disk}, peak {max(disk):.2f} GB")
    print(f"a step takes {seconds / steps:.2f} s and {cpu / steps:.2f} CPU seconds")


if __name__ == "__main__":
    main()
