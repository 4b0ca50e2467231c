"""No command destroys a file that transformers, PEFT or a user has put into its output folder."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest
import torch
from families import save_base
from helpers import create, linear, regression, train
from peft import LoraConfig, get_peft_model
from safetensors.torch import save_file
from test_engines import install
from transformers import AutoModelForCausalLM, AutoTokenizer

SCENARIO = """name = "t"
tokens = 200
cost-model = { parameters = 100, loss = [[0, 5.0]] }
peers = [{ role = "voter", step = "1s" }]"""
NAMES = "README.md LICENSE notes.txt model.json config.json summary.json peers.csv index.html driftless.1 loss.svg"


def contents(folder):
    return {path.relative_to(folder): path.read_bytes() for path in Path(folder).rglob("*") if path.is_file()}


def run(words):
    return subprocess.run(words.split(), capture_output=True).returncode


@pytest.fixture
def commands(pretrained, folders, tmp_path, monkeypatch):
    """Every command that writes a folder, each with a finished session."""
    monkeypatch.chdir(tmp_path)
    shutil.copytree(pretrained, "base")
    chats = [[{"role": "user", "content": f"{n}?"}, {"role": "assistant", "content": "yes"}] for n in range(20)]
    Path("chats.jsonl").write_text("".join(json.dumps({"messages": chat}) + "\n" for chat in chats))
    Path("rows.csv").write_text("x,y\n" + "".join(f"{n % 7},{'ab'[n % 7 > 3]}\n" for n in range(100)))
    Path("t.toml").write_text(SCENARIO)
    assert run("driftless --dir a new chat --from base --data chats.jsonl --lora 4 --stop-at 1 --validation none") == 0
    assert run("driftless --dir a new table --data rows.csv --model linear --stop-at 1") == 0
    model, optimizer = linear()
    train(create(folders[1], model, optimizer, batch_size=256), model, optimizer, regression())
    save_base("granite", Path("other"))
    install(monkeypatch, "")
    assert run("driftless --dir c new t --from other --data chats.jsonl --lora 4 --epochs 1 --batch 20") == 0
    assert run("driftless export --dir c --out first") == 0
    exports = ["a chat", "a chat --adapters base", "a table", "b", "c --unmerged", "c --adapters base"]
    others = ["driftless man", "driftless-sim run t.toml", "driftless-sim sweep t.toml --vary seed=1,2"]
    return [*(f"driftless export --dir {one}" for one in exports), *others]


def fill(base):
    """Folders that others have filled."""
    model = AutoModelForCausalLM.from_pretrained(base)
    model.save_pretrained("sharded", max_shard_size="50KB")
    AutoTokenizer.from_pretrained(base, pad_token="<|end|>").save_pretrained("tokenizer")
    shutil.copytree("first", "overwritten")
    model.save_pretrained("overwritten")
    get_peft_model(model, LoraConfig(target_modules="all-linear")).save_pretrained("adapter")
    Path("weights").mkdir()
    save_file({"weight": torch.ones(2)}, "weights/model.safetensors")
    for folder, names in [("user", NAMES.split()), ("repository", [".git/config", "README.md", "notes/a.txt"])]:
        for name in names:
            Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
            Path(folder, name).write_text("mine")
    return [base, "sharded", "tokenizer", "overwritten", "adapter", "weights", "user", "repository"]


def test_no_byte_is_lost_and_no_two_results_share_a_folder(commands):
    for folder in fill("base"):
        before = contents(folder)
        # The rest of that folder is an earlier result.
        own = [Path("model.safetensors")] if folder == "overwritten" else before
        for words in commands:
            shutil.rmtree("out", ignore_errors=True)
            shutil.copytree(folder, "out")
            code, after = run(f"{words} --out out"), contents("out")
            assert {name: after.get(name) for name in own} == {name: before[name] for name in own}, (folder, words)
            assert after == before if code else folder == "repository" or after != before, (folder, words)
            assert code == 0 or folder != "repository", words
            assert not (Path("adapter_config.json") in after and any(one.match("model*") for one in after))

    # A result leaves nothing of the one before.
    for words in commands[:6] * 2:
        shutil.rmtree("out")
        assert run(f"{words} --out out") == run(f"{words} --out reused") == 0
        assert contents("reused").keys() == contents("out").keys(), words

    before = contents("base")
    pages = ["predict table rows.csv --out", "members table --page", "eval table --data rows.csv --page"]
    for words in [*pages, "audit table --page", "summarize rows.csv --out"]:
        assert [run(f"driftless --dir a {words} base/{name}") for name in ("model.safetensors", "new.out")] == [1, 0]
    # Its base is an input, even if that is an earlier result.
    assert run("driftless export --dir a chat --adapters first --out first") == 1
    assert before.items() <= contents("base").items()
