"""The checks of `./test long` that type a user's commands on several nodes."""

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor, as_completed
from typing import Any

from findings import Findings, within
from needs import ROOT

TEXT = ROOT / "compute/data/tinyshakespeare.txt"
LOCAL = "--listen=127.0.0.1:0"


class Node:
    """A running `driftless`, whose folder has its name. It ends with the part at the latest."""

    def __init__(self, name: str, program: list[str], words: str) -> None:
        self.name = name
        self.events: list[Any] = []
        command = [*program, "--json", f"--dir={name}", *words.split(), "--threads=1", "--device=cpu", "--no-upnp"]
        with open(f"{name}.log", "w") as notes:
            self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=notes)

    def until(self, wanted: str) -> Any:
        for event in map(json.loads, self.process.stdout or ()):
            self.events.append(event)
            if event["event"] == wanted:
                return event
        raise RuntimeError(f"{self.name} exited before the event {wanted!r}, after {self.events[-1:]}")

    def last_block(self) -> Any:
        while not (block := self.until("block"))["last"]:
            pass
        return block

    def stop(self) -> None:
        self.process.terminate()
        self.process.communicate()

    def all(self, kind: str) -> list[Any]:
        return [event for event in self.events if event["event"] == kind]


def finish(nodes: list[Node]) -> Findings:
    """Waits for the session's last block, on which all nodes must agree."""
    pool = ThreadPoolExecutor(len(nodes))
    waits = as_completed(pool.submit(node.last_block) for node in nodes)
    ends = {(wait.result()["height"], wait.result()["digest"]) for wait in waits}
    for node in nodes:
        node.stop()
    print(f"{len(nodes)} nodes ended at", " and ".join(f"height {at} with digest {it[:8]}" for at, it in ends))
    yield from within("final digests", len(ends), 1, 1)
