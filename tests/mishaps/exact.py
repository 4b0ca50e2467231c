"""The end of an exact fit, which has a fixed number of rounds and needs all of its sites in each."""

import csv
import math
from pathlib import Path

from . import checks
from .session import Session
from .waiting import expect

ROUNDS = 25


async def sums_cover_all_sites(session: Session) -> None:
    """No sum lacks a site, whose own sum would be the difference to the next round's."""
    keys = sorted(node.key for node in session.trainers)
    for node in session.trainers:
        slots = [slot for block in await node.ask("history") for slot in block.get("closed", [])]
        sums = [sorted(one["member"] for one in slot["counted"]) for slot in slots if slot["counted"]]
        expect(all(members == keys for members in sums), f"{node} has sums of {[len(one) for one in sums]} sites")
        expect(node is not session.creator or len(sums) == ROUNDS, f"the fit has had {len(sums)} rounds")


async def fit_is_pooled(session: Session) -> None:
    """Each site's number of rows is a marker, and the estimates are those at which the pooled score is zero."""
    files = (Path(f"rows{node.number}.csv").read_text().splitlines() for node in session.trainers)
    rows = [{name: float(cell) for name, cell in row.items()} for lines in files for row in csv.DictReader(lines)]
    for node in session.trainers:
        fit = (await node.ask("eval"))[-1]["fit"]
        expect(fit["rows"] == len(rows), f"the sums of {node} cover {fit['rows']} of {len(rows)} rows")
        weights = {term["column"]: term["estimate"]["coefficient"] for term in fit["terms"]}
        risks = [1 / (1 + math.exp(-sum(row.get(name, 1) * w for name, w in weights.items()))) for row in rows]
        for name in weights:
            score = sum((row["label"] - risk) * row.get(name, 1) for row, risk in zip(rows, risks, strict=True))
            expect(abs(score) < 1e-5 * len(rows), f"the fit of {node} leaves a score of {score} for {name}")


async def end(session: Session) -> None:
    for node in session.nodes[1:]:
        await node.expect_exit("the end")
    await session.creator.interrupt()
    await checks.one_outcome(session)
    await sums_cover_all_sites(session)
    await fit_is_pooled(session)
