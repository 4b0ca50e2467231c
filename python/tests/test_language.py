"""PyTorch as the engine of a session with a built-in model."""

import itertools
import json
import re
import shutil
import subprocess
from unittest import mock

import pytest
import torch
from helpers import command, contributions, in_background, python
from transformers import AutoTokenizer, GPT2Config, GPT2LMHeadModel

from driftless import _child
from driftless.__main__ import main
from driftless._language import _sequences
from driftless._node import Node
from driftless._opening import _session_of


def create(folder, *words):
    """Starts a native creator. Returns it and its invitation."""
    start = ["driftless", "--json", "--dir", folder, "new", "test", "--threads", 1, "--device", "cpu"]
    words = [*start, "--seed", 1, *words]
    creator = subprocess.Popen(list(map(str, words)), stdout=subprocess.PIPE, text=True)
    events = map(json.loads, creator.stdout)
    return creator, next(event["invitation"] for event in events if event["event"] == "founded")


def twin_sessions(folders, *words):
    """Gives two folders the same untrained session of one update, and so the same samples. Returns its invitation."""
    # With more than one update, the result would depend on the step at which each is merged.
    # The creator is slowed down, so that it stops before its first one.
    creator, invitation = create(folders[0], *words, "--stop-at", 1, "--codec", "f32", "--least-step", 1_000_000)
    creator.terminate()
    creator.communicate()
    shutil.copytree(folders[0], folders[1], dirs_exist_ok=True)
    return invitation


def stated_memory(printed):
    number, unit = re.search(r"needs up to (\S+) ([MG])B", printed).groups()
    return float(number) * {"M": 1e6, "G": 1e9}[unit]


def join_with_pytorch(folder, invitation, *words, device=("--device=cpu",), limits=()):
    """Runs the trainer in this process, which has imported the libraries already."""
    node = Node(folder, _session_of(invitation))
    node.start(["join", "-", "--script", *limits], invitation)
    with mock.patch.object(_child, "ParentNode", return_value=node):
        return main(["train", *device, *map(str, words)])


def conversations(folder):
    turns = ([("user", f"{a} and {b}?"), ("assistant", f"It is {a + b}.")] for a in range(20) for b in range(20))
    lines = (json.dumps({"messages": [{"role": role, "content": text} for role, text in one]}) for one in turns)
    (folder / "chats.jsonl").write_text("\n".join(lines))
    return folder / "chats.jsonl"


def gpt2(folder, pretrained):
    """A tiny GPT-2 with the tokenizer of `pretrained`. Its tensors have a prefix that the session's names lack."""
    AutoTokenizer.from_pretrained(pretrained).save_pretrained(folder / "gpt2")
    torch.manual_seed(0)
    sizes = {"n_positions": 64, "n_embd": 32, "n_layer": 2, "n_head": 2, "initializer_range": 0.1}
    model = GPT2LMHeadModel(GPT2Config(vocab_size=257, bos_token_id=256, eos_token_id=256, **sizes))
    model.save_pretrained(folder / "gpt2")
    return folder / "gpt2"


@pytest.mark.parametrize("kind", ["defaults", "llama", "lora on conversations", "lora on 4-bit gpt-2"])
def test_pytorch_takes_the_steps_of_the_built_in_engine(folders, pretrained, text, tmp_path, kind):
    tuning = ["--from", pretrained, "--learning-rate", 3e-3]
    settings = {
        "defaults": ["--model", "gpt:1-2-32-32", "--data", text],
        "llama": [*tuning, "--data", text],
        "lora on conversations": [*tuning, "--lora", "--base-bits=8", "--data", conversations(tmp_path)],
        "lora on 4-bit gpt-2": [
            "--from",
            gpt2(tmp_path, pretrained),
            *tuning[2:],
            "--lora",
            "--base-bits=4",
            "--data",
            text,
        ],
    }[kind]
    # Without a period, a round is set by time, and the faster engine would take more steps.
    invitation = twin_sessions(folders, *settings, "--period", 80, "--tokens", 50_000)
    before = command(folders[0], "eval")[-1]["loss"]
    command(folders[0], "run")
    assert join_with_pytorch(folders[1], invitation, "--tokens-per-pass", 200, "--precision", "float32") == 0

    native, pytorch = (command(folder, "eval")[-1]["loss"] for folder in folders[:2])
    print(f"before {before:.4f}, built-in {native:.4f}, PyTorch {pytorch:.4f}")
    assert [one["steps"] for folder in folders[:2] for one in contributions(folder)] == [80, 80]
    assert native < before - 0.5 and pytorch == pytest.approx(native, abs=0.002)


def test_both_engines_train_one_model(folders, pretrained, text):
    creator, invitation = create(folders[0], "--from", pretrained, "--data", text, "--forever", "--least-step", 20_000)
    joining = in_background(join_with_pytorch, folders[1], invitation)
    blocks = (event for event in map(json.loads, creator.stdout) if event["event"] == "block")
    together = (block for block in blocks if block["counted"] == 2)
    third, _, _ = list(itertools.islice(together, 2, 5))
    command(folders[1], "stop")
    assert joining.result() == 0
    creator.terminate()
    creator.communicate()
    (block,) = command(folders[1], "history", "--from", third["height"], "--to", third["height"])
    assert block["digest"] == third["digest"]


def test_a_table_session_is_refused(folders, tmp_path):
    (tmp_path / "rows.csv").write_text("x,label\n" + "".join(f"{x % 7},{'ab'[x % 2]}\n" for x in range(50)))
    creator, invitation = create(folders[0], "--data", tmp_path / "rows.csv")
    words = ["driftless", "join", invitation, "--dir", folders[1], "--script"]
    joiner = subprocess.Popen(words, stderr=subprocess.PIPE, text=True)
    assert "error: a script can train language models" in joiner.communicate()[1] and joiner.returncode == 1
    creator.terminate()
    creator.communicate()


def test_packed_rows_are_split_where_their_flags_say():
    first, unlearned = 1 << 30, -(1 << 31)
    row = [first | 1, unlearned | 2, 3, 4, unlearned | 5, first | 6, unlearned | 7, first | 8, 9, unlearned | first]
    found = [(inputs.tolist(), targets.tolist()) for inputs, targets in _sequences(torch.tensor([row]))]
    assert found == [([1, 2, 3], [-100, 3, 4]), ([8], [9])]


def test_the_memory_limit_covers_pytorch(folders, pretrained, text, caplog, capsys):
    creator, invitation = create(folders[0], "--from", pretrained, "--data", text, "--forever", "--least-step", 20_000)
    # The node needs far less than this, and a process with PyTorch and transformers needs more.
    joining = in_background(join_with_pytorch, folders[1], invitation)
    next(event for event in map(json.loads, creator.stdout) if event["event"] == "block" and event["counted"] == 2)
    command(folders[1], "set", "--memory", "300MB")
    assert joining.result() == 0 and "but the limit is 300" in caplog.text
    # The next start notices that before it builds the model.
    assert join_with_pytorch(folders[1], invitation) == 2
    assert re.search("PyTorch needs at least .* raise `driftless set --memory`", capsys.readouterr().err)
    creator.terminate()
    creator.communicate()


@pytest.mark.long
@pytest.mark.parametrize(("model", "megabytes"), [("gpt:small", 1700), ("gpt:4-4-128-512", 1200)])
def test_the_resident_memory_on_a_cpu_is_within_the_limit(folders, text, model, megabytes):
    invitation = twin_sessions(folders, "--model", model, "--data", text, "--batch=16", "--period=3")
    command(folders[1], "set", f"--memory={megabytes}MB")
    script = "import sys, test_language; code = test_language.join_with_pytorch(*sys.argv[1:])"
    script += "; print('exit code', code, open('/proc/self/status').read())"
    printed, _ = python("-c", script, folders[1], invitation, "--tokens-per-pass=4096").communicate()
    peak = 1024 * int(re.search(r"VmHWM:\s*(\d+)", printed)[1])
    print(printed.partition("Name:")[0], f"the peak is {peak / 1e6:.0f} MB")
    assert "exit code 0" in printed and "4096 tokens" not in printed
    assert peak <= min(megabytes * 1e6, 1.15 * stated_memory(printed))
