"""Trains on private tables with real processes, and prints test accuracies beside scikit-learn's and Opacus's.

It needs scikit-learn, pandas and opacus. The heart disease files are those of https://doi.org/10.24432/C52P4X.
"""

import argparse
import contextlib
import json
import statistics
import subprocess
import tempfile
import time
import warnings
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import torch
from opacus import PrivacyEngine
from sklearn import datasets
from sklearn.linear_model import LogisticRegression
from sklearn.model_selection import train_test_split
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler

NODE = ["--threads=1", "--listen=127.0.0.1:0", "--no-upnp"]
RECORDS = ["--privacy-budget=8", "--privacy-unit=record"]
# The options of the creator, and of the other sites.
SETTINGS: dict[str, tuple[list[str], list[str]]] = {
    "defaults": ([], []),
    "secure": (["--secure-aggregation"], []),
    "epsilon-8": (RECORDS, RECORDS),
}


def heart(folder: Path) -> tuple[list[Any], Any]:
    """FLamby's Fed-Heart-Disease: the training rows of each hospital, and the pooled test rows."""
    columns = [f"x{number}" for number in range(1, 14)] + ["target"]
    parts = []
    for hospital in ("cleveland", "hungarian", "switzerland", "va"):
        rows = pd.read_csv(folder / f"processed.{hospital}.data", names=columns, na_values="?")
        rows = rows.drop(columns=["x11", "x12", "x13"]).dropna()
        rows["target"] = (rows.target > 0).astype(int)
        strata = rows.target if rows.target.value_counts().min() > 2 else None
        parts.append(train_test_split(rows, train_size=0.66, random_state=43, stratify=strata))
    return [train for train, _ in parts], pd.concat(test for _, test in parts)


def bundled(name: str, seed: int) -> tuple[list[Any], Any]:
    """One of scikit-learn's tables, as two sites and a test set."""
    rows = getattr(datasets, f"load_{name}")(as_frame=True).frame
    train, test = train_test_split(rows, test_size=0.25, random_state=seed)
    return [train[::2], train[1::2]], test


def federated(sites: list[Any], test: Any, setting: str, delay: float) -> list[float]:
    """The accuracy of the latest state, and of the best one. All sites but the creator join after `delay` seconds."""
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as nodes:

        def start(site: int, *words: str) -> subprocess.Popen[bytes]:
            sites[site].to_csv(f"{folder}/{site}.csv", index=False)
            command = ["driftless", "--json", f"--dir={folder}/{site}", *words, f"--data={folder}/{site}.csv", *NODE]
            output = subprocess.DEVNULL if site else subprocess.PIPE
            node = nodes.enter_context(subprocess.Popen(command, stdout=output, stderr=subprocess.DEVNULL))
            nodes.callback(node.kill)
            return node

        events = map(json.loads, start(0, "new", "table", "--private", *SETTINGS[setting][0]).stdout or [])
        invitation = next(event["invitation"] for event in events if event["event"] == "founded")
        time.sleep(delay)
        for site in range(1, len(sites)):
            start(site, "join", invitation, *SETTINGS[setting][1])
        next(
            event for event in events if event["event"] == "ended" or event.get("wait", {}).get("matter") == "converged"
        )
        test.to_csv(f"{folder}/test.csv", index=False)
        evaluate = ["driftless", "--json", f"--dir={folder}/0", "eval", f"--data={folder}/test.csv"]
        printed = (subprocess.check_output(evaluate + more, stderr=subprocess.DEVNULL) for more in ([], ["--best"]))
        return [json.loads(line)["quality"]["accuracy"] for line in printed]


def logistic_regression(train: Any, test: Any) -> float:
    if train.target.nunique() == 1:
        return float((test.target == train.target.iloc[0]).mean())
    model = make_pipeline(StandardScaler(), LogisticRegression(max_iter=2000))
    return float(model.fit(train.drop(columns="target"), train.target).score(test.drop(columns="target"), test.target))


def opacus(sites: list[Any], test: Any, learning_rate: float) -> float:
    """Logistic regression by FedAvg, with 20 epochs of DP-SGD at each site. Its standardization costs no privacy."""
    scaler = StandardScaler().fit(sites[0].drop(columns="target"))

    def tensors(rows: Any) -> tuple[torch.Tensor, torch.Tensor]:
        features = scaler.transform(rows.drop(columns="target")).clip(-10, 10)
        return torch.tensor(features).float(), torch.tensor(rows.target.values)

    def private(rows: Any) -> Any:
        model = torch.nn.Linear(test.shape[1] - 1, test.target.nunique())
        loader = torch.utils.data.DataLoader(torch.utils.data.TensorDataset(*tensors(rows)), len(rows) // 5 + 1)
        parts = {
            "module": model,
            "optimizer": torch.optim.SGD(model.parameters(), learning_rate),
            "data_loader": loader,
        }
        budget = {"target_epsilon": 8, "target_delta": 1e-5, "epochs": 20, "max_grad_norm": 1.0}
        return PrivacyEngine(accountant="rdp").make_private_with_epsilon(**parts, **budget)

    trainers, weights = [private(rows) for rows in sites], [len(rows) / sum(map(len, sites)) for rows in sites]
    mean = torch.zeros_like(torch.nn.utils.parameters_to_vector(trainers[0][0].parameters()))
    for _ in range(20):
        ends = []
        for model, optimizer, loader in trainers:
            torch.nn.utils.vector_to_parameters(mean.clone(), model.parameters())
            for features, labels in loader:
                optimizer.zero_grad()
                torch.nn.functional.cross_entropy(model(features), labels).backward()
                optimizer.step()
            ends.append(torch.nn.utils.parameters_to_vector(model.parameters()).detach())
        mean = torch.tensor(weights) @ torch.stack(ends)
    torch.nn.utils.vector_to_parameters(mean, model.parameters())
    features, labels = tensors(test)
    return float((model(features).argmax(1) == labels).float().mean())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("table", help="breast_cancer, digits, or the folder of the heart disease files")
    parser.add_argument("settings", nargs="*", default=list(SETTINGS), help=f"some of {', '.join(SETTINGS)}")
    parser.add_argument("--seeds", type=int, default=5)
    parser.add_argument("--delay", type=float, default=0, help="the seconds until the other sites join")
    parser.add_argument("--hold-out", action="store_true", help="Opacus too leaves out a tenth of each site's rows")
    parser.add_argument("--at-least", type=float, default=0, help="fail if a setting's mean accuracy is lower")
    args = parser.parse_args()
    warnings.simplefilter("ignore")
    torch.set_num_threads(1)

    is_heart = Path(args.table).is_dir()
    splits = [heart(Path(args.table)) if is_heart else bundled(args.table, seed) for seed in range(args.seeds)]
    pooled = statistics.mean(logistic_regression(pd.concat(sites), test) for sites, test in splits)
    alone = np.mean([[logistic_regression(site, test) for site in sites] for sites, test in splits], axis=0)
    print(f"scikit-learn: pooled {pooled:.3f}, each site alone {alone.round(3)}", flush=True)
    draws = [
        logistic_regression(pd.concat(sites).sample(frac=0.9, random_state=draw), test)
        for sites, test in splits
        for draw in range(100)
    ]
    print(f"pooled without a random tenth: {np.mean(draws):.3f}, standard deviation {np.std(draws):.3f}", flush=True)
    missed = []
    for setting in args.settings:
        latest, best = np.transpose([federated(*split, setting, args.delay) for split in splits])
        print(f"{setting}: {latest.mean():.3f} of {latest.round(3)}; with --best {best.mean():.3f}", flush=True)
        if latest.mean() < args.at_least:
            missed.append(setting)
    if args.hold_out:
        splits = [([site.sample(frac=0.9, random_state=0) for site in sites], test) for sites, test in splits]
    if "epsilon-8" in args.settings:
        for rate in (0.25, 0.5, 1.0, 2.0):
            print(f"Opacus, learning rate {rate}: {statistics.mean(opacus(*split, rate) for split in splits):.3f}")
    if missed:
        raise SystemExit(f"the accuracy is below {args.at_least} with {' and '.join(missed)}")


if __name__ == "__main__":
    main()
