"""Compares the manual's figures with what the checks have measured.

A figure names its source in a comment that follows it, such as `2,133<!-- billion-8: rounds -->`. It must be the
measured value, rounded. A value that varies between runs or machines has a tolerance in the figure's own unit:
`9.4<!-- links/loss: Clean ours ±1 -->`.
"""

import re
from collections.abc import Iterator
from typing import NamedTuple

from needs import ROOT

COMMENT = re.compile(r"(\d[\d,]*(?:\.\d+)?)?%?<!-- (\S+): (.+?)(?: ±([\d.]+))? -->")


class Claim(NamedTuple):
    place: str
    printed: str
    part: str
    figure: str
    tolerance: float


def claims_in(page: str, text: str) -> Iterator[Claim]:
    for number, line in enumerate(text.splitlines(), 1):
        for printed, part, figure, tolerance in COMMENT.findall(re.sub("`[^`]*`", "", line)):
            if not printed:
                raise ValueError(f"{page}:{number}: the comment for {part} must directly follow a number")
            rounding = 0.5 * 10 ** -len(printed.partition(".")[2])
            yield Claim(f"{page}:{number}", printed, part, figure, float(tolerance or rounding))


def claims() -> list[Claim]:
    pages = [ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md")), ROOT / "shaders/README.md"]
    return [claim for page in pages for claim in claims_in(str(page.relative_to(ROOT)), page.read_text("utf-8"))]


def contradictions(claims: list[Claim], part: str, figures: dict[str, float]) -> Iterator[str]:
    """Describes each claim about this part that its figures do not support."""
    for place, printed, _, figure, tolerance in (claim for claim in claims if claim.part == part):
        if figure not in figures:
            yield f"{place}: {part} has no figure {figure!r}; it has {list(figures)}"
        elif not round(abs(figures[figure] - float(printed.replace(",", ""))), 9) <= tolerance:
            yield f"{place} says {printed}, but {part} measured {figures[figure]:g} ({figure})"
