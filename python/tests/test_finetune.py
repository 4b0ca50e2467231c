"""Models that the built-in engines lack are fine-tuned with the same commands, through PyTorch."""

import json
import os
from pathlib import Path

import pytest
import torch
from families import END, EOS, FAMILIES, save_base
from helpers import command
from peft import AutoPeftModel, PeftModel
from safetensors.torch import load_file
from test_engines import first, install, said, start
from transformers import AutoProcessor, AutoTokenizer, T5Config

from driftless.__main__ import main

BASE = Path("a model")
CHATS = [[{"role": "user", "content": f"{n}?"}, {"role": "assistant", "content": "yes"}] for n in range(200)]
CARRIED = ["LICENSE", "tokenizer.model", "additional_chat_templates/rag.jinja"]
UNRELATED = ["README.md", "consolidated.safetensors", "pytorch_model.bin", "patients.json", "LICENSE_KEY.txt", ".env"]
QUICK = [("mistral3", "")]
ALL = [(kind, "--lora") for kind in FAMILIES] + [(kind, "") for kind in ("mistral3", "qwen3_moe", "gemma4")]


@pytest.fixture(autouse=True)
def in_folder_with_chats(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("chats.jsonl").write_text("".join(json.dumps({"messages": chat}) + "\n" for chat in CHATS))
    install(monkeypatch, "")


def alone(folder, flags):
    command(folder, "new", "t", "--from", BASE, *f"--data chats.jsonl --epochs 1 --batch 60 {flags}".split())


def describe(folder, *flags):
    """What `new` asks the package first."""
    return main(["describe", f"--from={BASE}", "--data=chats.jsonl", f"--dir={folder}", f"--out={folder}", *flags])


def weights(folder, name="model"):
    return load_file(Path(folder, f"{name}.safetensors"))


def check_companions(folder):
    assert [Path(folder, name).read_text() for name in CARRIED] == CARRIED
    assert not [name for name in [*UNRELATED, "NOTICE"] if Path(folder, name).exists()]
    assert json.loads(Path(folder, "generation_config.json").read_text())["eos_token_id"] == [END, EOS]
    ours, theirs = (json.loads(Path(one, "tokenizer_config.json").read_text()) for one in (folder, BASE))
    templates = {one["name"]: one["template"] for one in ours["chat_template"]}
    assert templates == AutoTokenizer.from_pretrained(BASE).chat_template
    assert ours | {"eos_token": None} == ours | theirs | {"eos_token": None}
    assert not [path for path in Path(folder).glob("*.json") if os.getcwd() in path.read_text()]
    if (BASE / "preprocessor_config.json").exists():
        ours, theirs = (AutoProcessor.from_pretrained(one) for one in (folder, BASE))
        assert (type(ours), ours.image_processor.to_dict()) == (type(theirs), theirs.image_processor.to_dict())


@pytest.mark.parametrize(
    ("kind", "flags"), [pytest.param(*one, marks=[] if one in QUICK else pytest.mark.long) for one in ALL]
)
def test_two_peers_fine_tune_a_whole_model(kind, flags, folders):
    loader = save_base(kind, BASE)
    for name in CARRIED + UNRELATED:
        (BASE / name).parent.mkdir(exist_ok=True)
        (BASE / name).write_text(name)
    (BASE / "NOTICE").symlink_to("patients.json")
    new = f"--data chats.jsonl --learning-rate 0.01 --min-members 2 {flags}".split()
    creator, events = start(folders[0], "new", "t", "--from", BASE, *new)
    joiner, _ = start(folders[1], "join", first(events, "founded")["invitation"], "--base", BASE)
    list(events), joiner.communicate()
    assert (creator.wait(), joiner.wait()) == (0, 0), said(folders[0]) + said(folders[1])
    command(folders[0], "export", "--out", "t-model")

    before, after, model = weights(BASE), weights("t-model"), loader.from_pretrained("t-model")
    assert model.config.architectures == json.loads((BASE / "config.json").read_text())["architectures"]
    assert {name: one.shape for name, one in after.items()} == {name: one.shape for name, one in before.items()}
    assert all(torch.equal(after[name], before[name]) for name in before if "vis" in name or "mtp" in name)
    tokenizer = AutoTokenizer.from_pretrained("t-model")
    prompt = tokenizer.apply_chat_template(CHATS[0][:1], add_generation_prompt=True, return_tensors="pt")["input_ids"]
    assert tokenizer.decode(model.generate(prompt, max_new_tokens=8)[0, prompt.shape[1] :]) == "yes<end>"

    check_companions("t-model")
    if flags:
        command(folders[1], "export", "--out", "theirs", "--adapters", BASE)
        check_companions("theirs")
        others = [PeftModel.from_pretrained(loader.from_pretrained(BASE), "theirs")]
        others.append((AutoPeftModel if FAMILIES[kind][1] else loader).from_pretrained("theirs"))
        for other in others:
            expected = model(input_ids=prompt).logits
            torch.testing.assert_close(other(input_ids=prompt).logits, expected, rtol=0, atol=1e-3)


# The error is at most half of the widest gap between two levels.
@pytest.mark.parametrize(("bits", "error"), [(4, 0.152), pytest.param(8, 1 / 253, marks=pytest.mark.long)])
def test_a_quantized_base_is_merged_and_replaces_an_earlier_result(bits, error, folders):
    save_base("granite", BASE)
    alone(folders[0], f"--lora --base-bits {bits} --learning-rate 1e-12")
    command(folders[0], "export", "--out=out", "--adapters")
    adapter = weights("out", "adapter_model")
    command(folders[0], "export", "--out=out")
    assert not Path("out/adapter_config.json").exists()
    before, after = (weights(one)["model.layers.0.mlp.up_proj.weight"].view(-1, 64) for one in (BASE, "out"))
    assert error / 2 < ((after - before).abs() / before.abs().amax(1, keepdim=True)).max() <= error

    # A stored session of `python -m driftless finetune` does not name its model's folder.
    next(folders[0].rglob("pytorch-inputs.json")).unlink()
    command(folders[0], "export", "--out=stored", "--adapters", BASE)
    torch.testing.assert_close(weights("stored", "adapter_model"), adapter, rtol=0, atol=0)


@pytest.mark.long
def test_every_adapter_of_a_quantized_state_space_model_is_trained(folders):
    save_base("jamba", BASE)
    alone(folders[0], "--lora --base-bits 8")
    command(folders[0], "export", "--out=t-adapter", "--adapters")
    is_trained = [one.any() for name, one in weights("t-adapter", "adapter_model").items() if "lora_B" in name]
    assert is_trained and all(is_trained)


@pytest.mark.parametrize("is_bidirectional", [False, True])
def test_a_model_that_sees_its_targets_is_refused(is_bidirectional, folders, capsys):
    save_base("gemma3_text", BASE)
    config = json.loads((BASE / "config.json").read_text())
    (BASE / "config.json").write_text(json.dumps(config | {"use_bidirectional_attention": is_bidirectional}))
    assert describe(folders[0]) == is_bidirectional
    printed = capsys.readouterr()
    assert "validation loss before" in printed.out
    assert ("sees the tokens that it should predict" in printed.err) == is_bidirectional


def test_what_cannot_work_is_refused_before_the_weights_are_read(folders, capsys):
    save_base("granite", BASE)
    (BASE / "model.safetensors").unlink()
    config = json.loads((BASE / "config.json").read_text())
    (BASE / "config.json").write_text(json.dumps(config | {"intermediate_size": 10**7}))
    command(folders[0], "set", "--memory", "2GB")
    assert describe(folders[0], "--device=cpu") == 1 and "raise `driftless set --memory`" in capsys.readouterr().err
    T5Config().save_pretrained(BASE)
    assert describe(folders[0]) == 1 and "DriftlessCallback" in capsys.readouterr().err


def test_the_context_grows_with_the_conversations(folders, capsys):
    save_base("granite", BASE)
    config = json.loads((BASE / "config.json").read_text())
    (BASE / "config.json").write_text(json.dumps(config | {"max_position_embeddings": 8192}))
    with open("chats.jsonl", "a") as chats:
        print(
            *[json.dumps({"messages": [{"role": "user", "content": "x" * 3000}, CHATS[0][1]]})] * 3,
            sep="\n",
            file=chats,
        )
    assert describe(folders[0], "--lora=4") == 0
    # Each of the two turns adds four tokens to its text.
    assert json.loads(capsys.readouterr().out.splitlines()[-1])["context"] == 3000 + len("yes") + 8
