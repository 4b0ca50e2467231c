"""Complaints, the story of a run, and waiting for a condition."""

import asyncio
import inspect
import sys
import time
from collections.abc import Callable
from typing import Any

# What takes longer is stuck. This is no measure of speed, so it leaves room for a loaded machine.
TIMEOUT = 180
BEGUN = time.monotonic()


class Complaint(Exception):
    """The program has broken a promise. The first complaint ends the run."""


def expect(holds: object, complaint: str) -> None:
    if not holds:
        raise Complaint(complaint)


def clock() -> float:
    return time.monotonic() - BEGUN


def tell(text: str) -> None:
    """Adds a line to the story."""
    print(f"{clock():.1f} {text}", file=sys.stderr, flush=True)


async def until(what: str, probe: Callable[[], Any], every: float = 0.5) -> Any:
    """Returns the first true result of `probe`, which may be asynchronous."""
    end = clock() + TIMEOUT
    while True:
        result = probe()
        if result := await result if inspect.isawaitable(result) else result:
            return result
        expect(clock() < end, f"waited {TIMEOUT} s in vain until {what}")
        await asyncio.sleep(every)
