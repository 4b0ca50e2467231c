"""The latest result of each part of `./test long`, which is committed, and the order that follows from it."""

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from pathlib import Path

from needs import ROOT

RECORD = ROOT / "tests/long-results.jsonl"


@dataclass(frozen=True)
class Result:
    # It ends in -dirty if the code had uncommitted changes.
    commit: str
    # When the part ended, in UTC and ISO 8601.
    date: str
    minutes: float
    figures: dict[str, float]
    failures: list[str]
    # The figures are those of an earlier result, since the stored runs behind them are from other code.
    is_stale: bool = False


def verdict(result: Result | None) -> str:
    if result is None:
        return "not run"
    return "failed" if result.failures else "stale" if result.is_stale else "passed"


def read(file: Path = RECORD) -> dict[str, Result]:
    lines = map(json.loads, file.read_text().splitlines())
    by_part = {line.pop("part"): line for line in lines if line.pop("result") != verdict(None)}
    return {name: Result(**line) for name, line in by_part.items()}


def write(names: Iterable[str], results: dict[str, Result], file: Path = RECORD) -> None:
    """Writes one line for each of these parts, and forgets any others."""
    draft = file.with_suffix(".new")
    with draft.open("w") as lines:
        for name in names:
            result = results.get(name)
            print(
                json.dumps({"part": name, "result": verdict(result), **(asdict(result) if result else {})}), file=lines
            )
    draft.replace(file)


def group_of(name: str) -> str:
    """The check that a part such as `links/loss` was split from."""
    return name.partition("/")[0]


def most_urgent_first(names: list[str], results: dict[str, Result]) -> list[str]:
    """The failed parts, then those that have not run, then the oldest. Groups take turns among equals."""

    def rank(name: str) -> tuple[bool, str, int]:
        result, group = results.get(name), [other for other in names if group_of(other) == group_of(name)]
        return verdict(result) != "failed", result.date if result else "", group.index(name)

    return sorted(names, key=rank)
