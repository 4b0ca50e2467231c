"""The checks of `./test long` that type a user's commands on several nodes."""

import json
import random
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path
from typing import Any

from builds import released_program
from findings import Figure, Findings, results, within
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


def patients(name: str) -> Iterator[str]:
    draw = random.Random(name)
    yield "age,treated,died\n"
    for age in (draw.gauss(60, 10) for _ in range(900)):
        yield f"{age:.1f},{draw.randrange(2)},{int(age + draw.gauss(0, 10) > 62)}\n"


def mixed_releases(is_private: bool) -> Findings:
    """The latest release creates a session for two of its nodes and two of today's. Each then replays all folders."""
    older, names = str(released_program()), ["older-creator", "older-member", "newer-1", "newer-2"]
    Path("text.txt").write_bytes(TEXT.read_bytes()[:200_000])

    def start(name: str, words: str) -> Node:
        Path(f"{name}.csv").write_text("".join(patients(name)))
        own = f"--data={name}.csv" if is_private else "--candidate --least-step=100000"
        program = older if name.startswith("older") else "driftless"
        return Node(name, [program], f"{words} {own} {LOCAL} --keep-history")

    task = "--private --secure-aggregation --label=died --stop-at=30000"
    task = task if is_private else "--data=text.txt --model=gpt:1-2-32-32 --batch=8 --tokens=400000"
    creator = start(names[0], f"new mixed --min-members=4 {task}")
    invitation = creator.until("founded")["invitation"]
    nodes = [creator, *(start(name, f"join {invitation} --yes") for name in names[1:])]
    yield from finish(nodes)
    yield Figure("blocks", creator.all("block")[-1]["height"])
    blocks = results(f"driftless --dir={creator.name} history mixed")
    counted = {one["member"] for block in blocks for slot in block["closed"] for one in slot["counted"]}
    yield from within("members with counted updates", len(counted), 4, 4)
    if not is_private:
        yield from within("nodes that voted", sum(any(one["seated"] for one in it.all("seats")) for it in nodes), 4, 4)
    replays = (results("", it, f"--dir={name}", "verify", "--replay") for it in (older, "driftless") for name in names)
    yield from within("replayed digests", len({lines[-1]["digest"] for lines in replays}), 1, 1)
