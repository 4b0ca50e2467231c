"""Draws the README's plot of loss against time, from the stored runs of `./test long worth-real-speed/4`."""

import json
import math

from needs import ROOT

RUNS, PLOT = ROOT / "docs/assets/worth.jsonl", ROOT / "docs/assets/speedup.svg"
# The tokens a second of one machine, and the tokens of the peers' run: 20 for each parameter of gpt:tiny.
SPEED, TOKENS = 10_000, 20 * 834_304
MINUTES, LOSSES = (0.5, 1, 2, 4, 8, 16, 32), (1.0, 1.1, 1.2, 1.3, 1.4, 1.5, 1.6)
LEFT, RIGHT, TOP, BOTTOM = 64, 624, 16, 256
BLUE, ORANGE = "#0072b2", "#d55e00"

# The minutes that a run took, and its final validation loss.
Point = tuple[float, float]


def stored_points() -> tuple[list[Point], Point]:
    """The best run of each length on one machine, and that of four peers. A repeated run replaces the earlier one."""
    runs = {run["session"]: run for run in map(json.loads, RUNS.read_text().splitlines())}.values()
    alone: dict[float, float] = {}
    for run in (run for run in runs if "layers: 4, heads: 4, width: 128" in run["model"]):
        # A run lasts as long as TOKENS / 2^n take at SPEED. A larger batch trains more tokens in that time.
        minutes = TOKENS / 2 ** round(math.log2(TOKENS / run["tokens"])) / SPEED / 60
        if run["tokens"] >= TOKENS / 32:
            alone[minutes] = min(run["loss"], alone.get(minutes, math.inf))
    peers = [run for run in runs if run["row"] == f"4 peers at {SPEED} tokens/s, spread 1"][-1]
    return sorted(alone.items()), (peers["tokens_of_one"] / SPEED / 60, peers["loss"])


def place(minutes: float, loss: float) -> tuple[int, int]:
    """The loss is nearly linear in the logarithm of the time, so straight lines between the runs are fair."""
    across = math.log(minutes / MINUTES[0], MINUTES[-1] / MINUTES[0])
    up = (loss - LOSSES[0]) / (LOSSES[-1] - LOSSES[0])
    return round(LEFT + across * (RIGHT - LEFT)), round(BOTTOM - up * (BOTTOM - TOP))


def line(points: list[Point], style: str) -> str:
    corners = " ".join("{},{}".format(*place(*point)) for point in points)
    return f'<polyline points="{corners}" fill="none" {style}/>'


def dot(point: Point, color: str) -> str:
    return '<circle cx="{}" cy="{}" r="5" fill="{}"/>'.format(*place(*point), color)


def label(text: str, point: Point, right: int, down: int, color: str = "black") -> str:
    x, y = place(*point)
    return f'<text x="{x + right}" y="{y + down}" fill="{color}">{text}</text>'


def svg() -> str:
    alone, peers = stored_points()
    parts = [
        '<svg xmlns="http://www.w3.org/2000/svg" width="640" height="304" font-family="sans-serif" font-size="14" '
        'text-anchor="middle">',
        '<rect width="100%" height="100%" fill="white"/>',
        *(line([(MINUTES[0], loss), (MINUTES[-1], loss)], 'stroke="#ddd"') for loss in LOSSES),
        *(label(f"{loss}", (MINUTES[0], loss), -18, 5) for loss in LOSSES),
        *(label(f"{minutes}", (minutes, LOSSES[0]), 0, 20) for minutes in MINUTES),
        label("length of the run, in minutes (logarithmic)", (MINUTES[3], LOSSES[0]), 0, 40),
        f'<text transform="translate(18 {(TOP + BOTTOM) // 2}) rotate(-90)">final validation loss</text>',
        line([peers, (MINUTES[-1], peers[1])], f'stroke="{ORANGE}" stroke-dasharray="4"'),
        line(alone, f'stroke="{BLUE}" stroke-width="2"'),
        *(dot(point, BLUE) for point in alone),
        dot(peers, ORANGE),
        label("one machine", alone[1], 54, -8, BLUE),
        label("four peers", peers, -46, 5, ORANGE),
    ]
    return "\n".join([*parts, "</svg>\n"])


if __name__ == "__main__":
    PLOT.write_text(svg())
