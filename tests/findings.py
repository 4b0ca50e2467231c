"""What a long check yields, and the ways in which it gets that from a program."""

import json
import re
import shlex
import statistics
import subprocess
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, NamedTuple


class Figure(NamedTuple):
    name: str
    value: float


class Stale:
    """The code has changed since the stored runs of a check were trained, so its figures may have moved."""


# A check yields what it has measured, and a description of each of its failures.
Finding = Figure | Stale | str
Findings = Iterator[Finding]


def figures_and_failures(findings: Iterable[Finding]) -> tuple[dict[str, float], list[str]]:
    found = list(findings)
    figures = {one.name: float(f"{one.value:.6g}") for one in found if isinstance(one, Figure)}
    return figures, [one for one in found if isinstance(one, str)]


def medians(check: Callable[[], Findings]) -> Findings:
    """Replaces the repeated measurements of each figure with their median."""
    values: dict[str, list[float]] = {}
    for one in check():
        if isinstance(one, Figure):
            values.setdefault(one.name, []).append(one.value)
        else:
            yield one
    yield from (Figure(name, statistics.median(runs)) for name, runs in values.items())


def within(name: str, value: float, least: float, most: float) -> Findings:
    line = f"{name}: {value:.4g}, expected {least:.4g} to {most:.4g}"
    print(line, flush=True)
    yield Figure(name, value)
    if not least <= value <= most:
        yield line


def figures_in(line: str, pattern: str) -> Iterator[Figure]:
    """The number at each `{name}` of a regular expression. The text of its own groups goes before that name."""
    if match := re.search(re.sub(r"\{([a-z_]+)\}", r"(?P<\1>[-+]?\\d+(?:\\.\\d+)?)", pattern), line):
        row = [text for at, text in enumerate(match.groups(), 1) if at not in match.re.groupindex.values()]
        for name, value in match.groupdict().items():
            if value is not None:
                yield Figure(" ".join([*row, *name.split("_")]), float(value))


def run(words: str, *more: str | Path, folder: Path | None = None, figures: Iterable[str] = ()) -> Findings:
    """Runs a program that checks its own bounds, and reads its output with the patterns in `figures`."""
    command = [*words.split(), *map(str, more)]
    print("$", shlex.join(command), flush=True)
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, errors="replace") as program:
        for line in program.stdout or ():
            print(line, end="", flush=True)
            for pattern in figures:
                yield from figures_in(line, pattern)
    if program.returncode:
        yield f"{shlex.join(command)}: exit code {program.returncode}"


def results(words: str, *more: str | Path) -> list[Any]:
    """The JSON lines of a program, which must succeed."""
    command = [*words.split(), *map(str, more), "--json"]
    print("$", shlex.join(command), flush=True)
    return [json.loads(line) for line in subprocess.check_output(command).splitlines()]
