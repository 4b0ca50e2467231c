"""Draws consortia of unequal sites with made-up patients, and trains on each with real processes and the defaults.

Each is trained without noise, and compared with a linear model of the pooled rows. It is then trained with a
record-level epsilon of 8, and its mean prediction is compared with the truth. It needs what `sites.py` needs.
"""

import argparse
import warnings
from dataclasses import dataclass
from typing import Any

import numpy as np
import pandas as pd
from scipy.optimize import brentq
from scipy.special import expit
from sites import classes_of, federated, pooled, score

SCORE_TOLERANCE, MEAN_TOLERANCE = 0.02, 0.15
# From so many cases, or rows of a numeric label, a warning does not excuse a wrong mean.
ENOUGH_CASES, ENOUGH_ROWS = 300, 3000
TEST_ROWS = 20_000


@dataclass(frozen=True)
class Consortium:
    about: str
    sites: list[Any]
    # New patients of all sites, in the same proportions.
    test: Any
    flags: list[str]
    step_microseconds: list[int]


def draw(seed: int) -> Consortium:
    random = np.random.default_rng(seed)
    sizes = np.exp(random.uniform(np.log(20), np.log(10_000), random.integers(2, 7))).astype(int)
    is_numeric, has_groups = random.random() < 0.35, random.random() < 0.5
    frequency, tail = np.exp(random.uniform(np.log(0.02), np.log(0.4))), random.uniform(0.5, 1.3)
    weights, effects = random.normal(size=random.integers(3, 11)), random.normal(0, 0.4, 4)
    weights /= np.linalg.norm(weights)
    # A site's patients are sicker or healthier, in ways that the columns do and do not show.
    shifts, offsets = random.normal(0, 0.5, len(sizes)), random.normal(0, 0.3, len(sizes))
    filled = random.choice([0.01, 0.1, 1.0], len(sizes))

    def rows_of(site: int, count: int) -> Any:
        frailty = random.normal(0, 0.7, count)
        # Frail patients come back more often.
        stays = random.geometric(expit(0.5 - 1.2 * frailty)) if has_groups else 1
        patient = np.repeat(np.arange(count), stays)[:count]
        lasting, changing = random.normal(0, 0.7, (2, count, len(weights)))
        values = lasting[patient] + changing + shifts[site] * weights
        ward, lactate = random.choice(4, count, p=[0.5, 0.3, 0.15, 0.05]), random.normal(2, 0.6, count)
        return (
            pd.DataFrame((50 + 10 * values).round(2))
            .add_prefix("lab")
            .assign(
                patient=[f"P{one}" for one in patient],
                ward=np.array(["medical", "surgical", "cardiac", "intensive"])[ward],
                lactate=np.where(random.random(count) < filled[site], lactate.round(2), np.nan),
                y=values @ weights + effects[ward] + 0.4 * (lactate - 2) + frailty[patient] + offsets[site],
            )
        )

    sites = [rows_of(site, size) for site, size in enumerate(sizes)]
    test = pd.concat([rows_of(site, TEST_ROWS * size // sizes.sum()) for site, size in enumerate(sizes)])
    base = brentq(lambda base: expit(base + test.y).mean() - frequency, -20, 20)
    for rows in [*sites, test]:
        if is_numeric:
            rows["y"] = (100 * np.exp(0.5 * rows.y + random.normal(0, tail, len(rows)))).round(2)
        else:
            rows["y"] = np.where(random.random(len(rows)) < expit(base + rows.y), "died", "alive")
    label = f"log-normal costs ({tail:.1f})" if is_numeric else f"an outcome of {frequency:.0%}"
    flags = ["--group=patient" if has_groups else "--ignore=patient"]
    # Sites name a class that none of them has ten cases of, as `schema` advises.
    if not is_numeric and max(rows[rows.y == "died"].patient.nunique() for rows in sites) < 10:
        flags += ["--classes", "alive", "died"]
    steps = random.permutation(np.geomspace(100, 1000, len(sizes))).astype(int)
    return Consortium(f"{sizes.tolist()} rows, {label}{', groups' * has_groups}", sites, test, flags, steps.tolist())


def is_accurate(consortium: Consortium) -> tuple[bool, str]:
    train, test = pd.concat(consortium.sites), consortium.test
    predicted, _ = federated(consortium.sites, test, "y", None, consortium.flags, consortium.step_microseconds)
    own = score(test.y, predicted, classes_of(train.y))
    linear = pooled(train.drop(columns="patient"), test.drop(columns="patient"), "y")[0]
    return own >= linear - SCORE_TOLERANCE, f"score {own:.3f}, pooled {linear:.3f}"


def is_calibrated(consortium: Consortium) -> tuple[bool, str]:
    labels, test = pd.concat(consortium.sites).y, consortium.test
    predicted, said = federated(consortium.sites, test, "y", 8, consortium.flags, consortium.step_microseconds)
    own = score(test.y, predicted, classes_of(labels))
    if classes_of(labels):
        predicted, truth, labels = predicted[:, 1], test.y == "died", labels == "died"
        is_enough = labels.sum() >= ENOUGH_CASES
    else:
        truth, is_enough = test.y, len(labels) >= ENOUGH_ROWS
    error, warned = predicted.mean() / truth.mean() - 1, sum("validation rows" in text for text in said)
    text = (
        f"with noise, score {own:.3f}, mean {error:+.1%} (the sites' rows {labels.mean() / truth.mean() - 1:+.1%}), "
        f"{'enough' if is_enough else 'little'} data, {warned} warned"
    )
    return abs(error) <= MEAN_TOLERANCE or (warned > 0 and not is_enough), text


def main() -> None:
    checks = {"accuracy": is_accurate, "calibration": is_calibrated}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seeds", nargs="*", type=int, default=range(40), help="[default: 0 to 39]")
    parser.add_argument("--only", choices=checks)
    args = parser.parse_args()
    warnings.simplefilter("ignore")
    missed = []
    for seed in args.seeds:
        consortium = draw(seed)
        for name in [args.only] if args.only else checks:
            holds, text = checks[name](consortium)
            print(f"{'ok' if holds else 'MISSED'} {seed}: {consortium.about}: {text}", flush=True)
            missed += [] if holds else [f"{name} with seed {seed}"]
    if missed:
        raise SystemExit(f"missed: {', '.join(missed)}")


if __name__ == "__main__":
    main()
