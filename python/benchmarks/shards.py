"""Prints what a dataset costs its creator, and a joiner until its first step. Linux only."""

import argparse
import json
import re
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

NODE = ["--device=cpu", "--threads=1", "--listen=127.0.0.1:0", "--no-upnp"]


@contextmanager
def measured(folder: str, arguments: list[str], until: str) -> Iterator[dict[str, Any]]:
    """Runs a node, prints its costs up to an event, and yields that event."""
    began = time.monotonic()
    command = ["driftless", "--json", f"--dir={folder}", *arguments, *NODE]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as node:
        try:
            event = next(line for line in map(json.loads, node.stdout or []) if line["event"] in (until, "error"))
            if event["event"] == "error":
                raise SystemExit(event["text"])
            seconds = time.monotonic() - began
            peak = int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{node.pid}/status").read_text())[0])
            disk = int(subprocess.run(["du", "-sb", folder], capture_output=True).stdout.split()[0])
            print(f"{arguments[0]}: {seconds:.1f} s, {peak * 1024 / 1e6:.0f} MB of memory, {disk / 1e6:.1f} MB on disk")
            yield event
        finally:
            node.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, usage="%(prog)s [--joiners N] OPTIONS_OF_NEW")
    parser.add_argument("--joiners", type=int, default=3, help="how many join, one after another")
    args, options = parser.parse_known_args()
    with tempfile.TemporaryDirectory() as first, measured(first, ["new", "shards", *options], "founded") as founded:
        subprocess.run(["driftless", f"--dir={first}", "pause"], check=True, capture_output=True)
        for _ in range(args.joiners):
            with (
                tempfile.TemporaryDirectory() as folder,
                measured(folder, ["join", founded["invitation"]], "trained"),
            ):
                subprocess.run(["driftless", f"--dir={folder}", "leave", "--yes"], capture_output=True)


if __name__ == "__main__":
    main()
