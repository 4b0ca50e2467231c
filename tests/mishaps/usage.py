"""The nodes' memory, file descriptors and disk space over time."""

import asyncio
import contextlib
import json
import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from statistics import median

from .node import Node
from .waiting import clock

# How much a node's median may grow from the fourth sixth of the hour to its last sixth. The first half does not count,
# because updates stay on disk for 25 minutes. Sizes are in MB.
MAX_GROWTH = {"memory": 4, "descriptors": 2, "disk": 3}
# The chain is not part of "disk", since it grows for hours until it is pruned to the 4 to 5 MB that the manual states.
MAX_CHAIN = 5.5
SAMPLES = 360

Sample = dict[str, float]


def megabytes(files: Iterable[Path]) -> float:
    return sum(file.lstat().st_blocks for file in files) * 512 / 1e6


def sample_of(node: Node) -> Sample:
    """Raises an OSError if the node is not running."""
    # The rest of the resident memory is the program's own file.
    memory = re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{node.pid}/status").read_text())
    if not memory:
        raise ProcessLookupError
    folder, disk = Path(node.name), os.statvfs(node.name)
    chain = megabytes(folder.glob("sessions/*/chain/*"))
    return {
        "memory": int(memory[1]) * 1024 / 1e6,
        "descriptors": len(os.listdir(f"/proc/{node.pid}/fd")),
        "disk": (disk.f_blocks - disk.f_bfree) * disk.f_frsize / 1e6 - chain - megabytes(folder.glob("filler")),
        "chain": chain,
    }


async def watch(node: Node, seconds: float) -> list[Sample]:
    """Returns the medians of each sixth of this time, and writes all samples to `nN.usage`."""
    sixths: list[list[Sample]] = [[] for _ in range(6)]
    begun = clock()
    with open(f"{node}.usage", "w", buffering=1) as file:
        while (passed := clock() - begun) < seconds:
            with contextlib.suppress(OSError):
                sixths[int(6 * passed / seconds)].append(sample := sample_of(node))
                print(json.dumps({"at": round(passed)} | sample), file=file)
            await asyncio.sleep(seconds / SAMPLES)
    return [{name: round(median(one[name] for one in sixth), 2) for name in sample} for sixth in sixths if sixth]


def leaks(sixths: list[Sample]) -> Iterator[str]:
    before, after = sixths[-3], sixths[-1]
    for name, bound in MAX_GROWTH.items():
        if after[name] > before[name] + bound:
            yield f"{name} grew from {before[name]} to {after[name]}"
    if after["chain"] > MAX_CHAIN:
        yield f"chain takes {after['chain']} MB"


def cpu_seconds() -> float:
    """The CPU time of all processes that this process namespace has had."""
    ticks = 0
    for file in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            ticks += sum(map(int, file.read_text().rpartition(")")[2].split()[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")
