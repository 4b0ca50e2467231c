"""A script's metrics in the results of a sweep, and when its runs are reused."""

from test_simulated import rows, simulator

SCRIPT = """
import driftless
import torch
from torch.utils.data import TensorDataset

model = torch.nn.Linear(1, 1)
optimizer = torch.optim.SGD(model.parameters(), 0.1)
with driftless.create("one", model, optimizer, dataset_size=40, batch_size=4, epochs=2) as peer:
    for (inputs,) in peer.batches(TensorDataset(torch.ones(40, 1))):
        optimizer.zero_grad()
        loss = model(inputs).square().mean()
        loss.backward()
        optimizer.step()
        peer.step(loss)
    with peer.validate() as report:
        report(1.0, samples=40, dice=SCORE)
"""
STUDY = """
name = "Two scripts"
peers = [{ role = "voter", step = "100ms" }]
sweep.script.file = ["a/train.py", "b/train.py"]
"""


def test_only_the_script_that_changed_runs_again_and_its_metrics_reach_the_tables(tmp_path):
    (tmp_path / "study.toml").write_text(STUDY)
    for scores, runs in ((["0.25", "0.5"], 2), (["0.25", "0.75"], 1)):
        for name, score in zip("ab", scores, strict=True):
            (tmp_path / name).mkdir(exist_ok=True)
            (tmp_path / name / "train.py").write_text(SCRIPT.replace("SCORE", score))
        done = simulator(tmp_path, "sweep", "study.toml", "--out=out")
        assert (done.returncode, done.stderr.count(": done;")) == (0, runs), done.stderr
        assert [run["validation_metrics.dice"] for run in rows(tmp_path / "out/sweep.csv")] == scores
        assert [point["metrics.dice"] for point in rows(tmp_path / "out/curves.csv")] == scores
    page = (tmp_path / "out/index.html").read_text()
    assert "metrics.dice against time" in page and "0.7500" in page
