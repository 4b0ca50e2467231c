"""Fine-tunes a model with two native peers, then with a native and a PyTorch peer, and prints the validation losses."""

import argparse
import json
import subprocess
import sys
import tempfile
from typing import Any

NODE = ["--threads=1", "--device=cpu", "--listen=127.0.0.1:0", "--no-upnp"]


def ask(folder: str, *words: str) -> list[Any]:
    lines = subprocess.check_output(["driftless", "--json", f"--dir={folder}", *words]).splitlines()
    return [json.loads(line) for line in lines]


def train(options: list[str], joiner: list[str]) -> str:
    with tempfile.TemporaryDirectory() as first, tempfile.TemporaryDirectory() as second:
        new = ["driftless", "--json", f"--dir={first}", "new", "pair", *options, *NODE]
        with subprocess.Popen(new, stdout=subprocess.PIPE) as creator:
            assert creator.stdout is not None
            events = map(json.loads, creator.stdout)
            own = next(event["key"] for event in events if event["event"] == "started")
            invitation = next(event["invitation"] for event in events if event["event"] == "founded")
            # The creator waits for the joiner, since Python takes long to start.
            ask(first, "pause")
            with subprocess.Popen([*joiner, "join", invitation, f"--dir={second}", *NODE], stdout=subprocess.DEVNULL):
                blocks = (event for event in events if event["event"] == "block")
                next(block for block in blocks if any(member["member"] != own for member in ask(first, "members")))
                ask(first, "resume")
                list(events)
        one, other = (ask(folder, "eval")[-1] for folder in (first, second))
        assert one["digest"] == other["digest"]
        tokens = [member["total_tokens"] for member in ask(first, "members", "--former")]
        return f"one digest, loss {one['loss']:.4f}, tokens per peer {tokens}"


def main() -> None:
    _, options = argparse.ArgumentParser(description=__doc__, usage="%(prog)s OPTIONS_OF_NEW").parse_known_args()
    print("native and native: ", train(options, ["driftless"]), flush=True)
    print("native and PyTorch:", train(options, [sys.executable, "-m", "driftless"]))


if __name__ == "__main__":
    main()
