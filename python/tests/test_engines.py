"""`driftless new` and `driftless join` start the package's trainer themselves."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from families import save_base
from helpers import PYTHON, command, contributions
from peft import PeftModel
from transformers import AutoModelForCausalLM, AutoTokenizer

CHATS = [[{"role": "user", "content": f"{n}?"}, {"role": "assistant", "content": "yes"}] for n in range(200)]
ON_STAND_IN = """
import stand_in_gpu
from driftless import _device
_device.describe_accelerator = lambda: {"name": "the stand-in", "memory": 10**10, "is_cuda": True}
"""
FAILING = """
import os, sys
command = sys.orig_argv[4]
with open("starts", "a") as starts:
    print(command, file=starts)
if command == "probe":
    print('{"name": "the stand-in", "memory": null, "is_cuda": true}', flush=True)
os._exit(0 if command == "probe" else 3)
"""


@pytest.fixture(autouse=True)
def in_folder_with_chats(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("chats.jsonl").write_text("".join(json.dumps({"messages": chat}) + "\n" for chat in CHATS))
    # The program must not import from the folder that it runs in.
    Path("driftless.py").write_text("raise SystemExit(9)")


def install(monkeypatch, at_start):
    """Gives the program a Python that first runs this code, on a machine that may have a GPU."""
    Path("site").mkdir()
    Path("site/sitecustomize.py").write_text(at_start)
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join(map(str, [Path("site").absolute(), PYTHON, PYTHON / "tests"])))
    monkeypatch.setenv("DRIFTLESS_PYTHON", sys.executable)
    monkeypatch.setenv("VK_DRIVER_FILES", "none")


def start(folder, *words):
    words = ["driftless", "--json", "--dir", folder, *words, "--threads", 1]
    with Path(folder, "said").open("w") as said:
        process = subprocess.Popen(list(map(str, words)), stdout=subprocess.PIPE, stderr=said, text=True)
    return process, map(json.loads, process.stdout)


def said(folder):
    return Path(folder, "said").read_text()


def first(events, kind):
    return next(event for event in events if event["event"] == kind)


@pytest.mark.parametrize("kind", ["gemma3_text", pytest.param("llama", marks=pytest.mark.long)])
def test_the_same_two_commands_train_any_model_with_two_peers(kind, folders, pretrained, monkeypatch):
    base = pretrained if kind == "llama" else Path("base")
    if kind != "llama":
        save_base(kind, base)
    install(monkeypatch, ON_STAND_IN)
    new = f"new t --from {base} --data chats.jsonl --lora --learning-rate 0.01 --min-members 2 --epochs 2"
    creator, events = start(folders[0], *new.split())
    invitation = first(events, "founded")["invitation"]
    if kind != "llama":
        refused, _ = start(folders[1], "join", invitation)
        assert refused.wait() == 1 and "--base" in said(folders[1]) and not (folders[1] / "sessions").exists()
    joiner, theirs = start(folders[1], "join", invitation, "--base", base)
    losses = [
        event["loss"] for one in (theirs, events) for event in one if event["event"] in ("evaluated", "validated")
    ]
    assert (creator.wait(), joiner.wait()) == (0, 0), said(folders[0]) + said(folders[1])
    assert all("training with PyTorch on the stand-in" in said(folder) for folder in folders[:2])
    assert "PyTorch: error" not in said(folders[0]) + said(folders[1])
    assert len({one["member"] for one in contributions(folders[0])}) == 2
    # A uniform guess among more than 256 tokens has a loss above 5.5.
    assert losses and losses[-1] < 5.5

    digests = [
        command(folder, "export", "--out", folder / "adapter", "--adapters")[0]["digest"] for folder in folders[:2]
    ]
    assert digests[0] == digests[1]
    command(folders[1], "export", "--out", "merged")
    adapted = PeftModel.from_pretrained(AutoModelForCausalLM.from_pretrained(base), folders[0] / "adapter")
    prompt = AutoTokenizer.from_pretrained("merged")("1?", return_tensors="pt")["input_ids"]
    difference = AutoModelForCausalLM.from_pretrained("merged")(prompt).logits - adapted(input_ids=prompt).logits
    assert difference.abs().max() < 1e-3


def test_a_failing_pytorch_costs_one_start(folders, pretrained, monkeypatch):
    install(monkeypatch, FAILING)
    node, events = start(folders[0], "new", "t", "--from", pretrained, "--data", "chats.jsonl", "--lora", "--forever")
    assert "the built-in engine takes over" in first(events, "warning")["text"]
    for words in ([], ["run"]):
        node, events = start(folders[0], *words) if words else (node, events)
        first(events, "trained")
        node.terminate()
        node.communicate()
    assert Path("starts").read_text().split() == ["probe", "train"]

    pinned, _ = start(folders[0], "run", "--engine", "pytorch")
    pinned.communicate()
    assert pinned.returncode == 1 and "PyTorch has failed" in said(folders[0])


def test_a_frozen_trainer_is_restarted_from_its_checkpoint(folders, text, monkeypatch):
    install(monkeypatch, "")
    new = "new t --model gpt:1-2-32-32 --batch 4 --forever --engine pytorch --least-step 100000 --data"
    node, events = start(folders[0], *new.split(), text)
    next(event for event in events if event["event"] == "block" and any(folders[0].rglob("checkpoint.pt")))
    children = "".join(path.read_text() for path in Path(f"/proc/{node.pid}/task").glob("*/children"))
    os.kill(int(children), signal.SIGSTOP)
    assert re.search("gave no answer .* starts again", first(events, "warning")["text"])
    first(events, "trained")
    node.terminate()
    node.communicate()
    assert node.returncode == 0 and "cannot save" not in said(folders[0])


def test_one_long_chat_does_not_change_the_number_of_steps(folders, pretrained):
    def steps():
        words = ["new", "t", "--from", pretrained, "--data", "chats.jsonl", "--lora", "--print-manifest"]
        manifest = command(folders[0], *words)[-1]["manifest"]
        batch, tokens = (int(re.search(rf"^{key} = (\d+)", manifest, re.M)[1]) for key in ("batch", "budget_tokens"))
        return tokens / batch / int(re.search(r"^window = (\d+)", manifest, re.M)[1])

    # Three epochs of 180 training chats, eight at a time, are 68 steps. Rows are not full, which adds some.
    before = steps()
    with open("chats.jsonl", "a") as chats:
        print(json.dumps({"messages": [{"role": "user", "content": "x" * 36}, CHATS[0][1]]}), file=chats)
    assert 68 <= before <= 100 and steps() == pytest.approx(before, rel=0.05)


def test_long_chats_get_their_context_and_many_hold_out_a_thousand(folders, pretrained):
    config = Path(shutil.copytree(pretrained, "base"), "config.json")
    config.write_text(json.dumps(json.loads(config.read_text()) | {"max_position_embeddings": 8192}))
    questions = [f"{n}?" for n in range(19_900)] + [f"{n:3000}" for n in range(100)]
    chats = ({"messages": [{"role": "user", "content": one}, CHATS[0][1]]} for one in questions)
    Path("chats.jsonl").write_text("".join(json.dumps(chat) + "\n" for chat in chats))
    words = ["new", "t", "--from=base", "--data=chats.jsonl", "--lora", "--print-manifest"]
    manifest = command(folders[0], *words)[-1]["manifest"]
    assert 3020 <= int(re.search(r"^window = (\d+)", manifest, re.M)[1]) <= 4096
    assert float(re.search(r"^share = (\S+)", manifest, re.M)[1]) == pytest.approx(1000 / 20_000)
