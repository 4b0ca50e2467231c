"""Models that the built-in engines lack are fine-tuned with the commands that their refusal prints."""

import json
import multiprocessing
import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
import torch
from families import END, EOS, FAMILIES, save_base
from helpers import command, contributions
from peft import AutoPeftModel, LoraConfig, PeftModel, get_peft_model
from safetensors.torch import load_file
from transformers import AutoModelForCausalLM, AutoProcessor, AutoTokenizer, T5Config

import driftless
from driftless import _finetune
from driftless.__main__ import main

BASE = Path("a model")
CHATS = [[{"role": "user", "content": f"{n}?"}, {"role": "assistant", "content": "yes"}] for n in range(200)]
CARRIED = ["LICENSE", "tokenizer.model", "additional_chat_templates/rag.jinja"]
UNRELATED = ["README.md", "consolidated.safetensors", "pytorch_model.bin", "patients.json", "LICENSE_KEY.txt", ".env"]
QUICK = [("qwen3_5", "--lora"), ("mistral3", "")]
ALL = [(kind, "--lora") for kind in FAMILIES] + [(kind, "") for kind in ("mistral3", "qwen3_moe", "gemma4")]


@pytest.fixture(autouse=True)
def in_folder_with_chats(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("chats.jsonl").write_text("".join(json.dumps({"messages": chat}) + "\n" for chat in CHATS))


def run_into(pipe, words):
    os.dup2(pipe.fileno(), sys.stdout.fileno())
    sys.exit(main(words))


def lines_of(*words):
    """Runs `python -m driftless` in a process that has already imported the libraries, and yields its output."""
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload(["peft"])
    reader, writer = context.Pipe(duplex=False)
    with writer:
        context.Process(target=run_into, args=(writer, list(map(str, words))), daemon=True).start()
    with reader, open(reader.fileno(), closefd=False) as lines:
        yield from lines


def alone(folder, flags):
    words = f"finetune --name t --data chats.jsonl --epochs 1 --batch 60 {flags}".split()
    return main([*words, "--from", str(BASE), "--dir", str(folder)])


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
def test_two_peers_fine_tune_a_whole_model_with_the_printed_commands(kind, flags, folders):
    loader = save_base(kind, BASE)
    for name in CARRIED + UNRELATED:
        (BASE / name).parent.mkdir(exist_ok=True)
        (BASE / name).write_text(name)
    (BASE / "NOTICE").symlink_to("patients.json")
    new = ["driftless", "--dir", folders[0], "new", "t", "--from", BASE, "--data", "chats.jsonl"]
    new += ["--learning-rate=0.01", *flags.split()]
    refused = subprocess.run(new, capture_output=True, text=True, env=os.environ | {"DRIFTLESS_PYTHON": "missing"})
    create, join = (shlex.split(line)[3:] for line in refused.stderr.splitlines() if line.startswith("  python -m"))

    # The joiner learns the validation set from the session.
    creator = lines_of(*create, "--min-sites", 2, *["--validation", "5%"] * bool(flags))
    join[join.index("INVITATION")] = next(line for line in creator if line.startswith("invitation: ")).split()[1]
    joiner = lines_of(*join, "--dir", folders[1], "--out", "theirs", *["--adapters"] * bool(flags))
    for peer in (joiner, creator):
        assert "the session is complete" in "".join(peer)

    before, after, model = weights(BASE), weights("t-model"), loader.from_pretrained("t-model")
    assert model.config.architectures == json.loads((BASE / "config.json").read_text())["architectures"]
    assert {name: one.shape for name, one in after.items()} == {name: one.shape for name, one in before.items()}
    assert all(torch.equal(after[name], before[name]) for name in before if "vis" in name or "mtp" in name)
    tokenizer = AutoTokenizer.from_pretrained("t-model")
    prompt = tokenizer.apply_chat_template(CHATS[0][:1], add_generation_prompt=True, return_tensors="pt")["input_ids"]
    assert tokenizer.decode(model.generate(prompt, max_new_tokens=8)[0, prompt.shape[1] :]) == "yes<end>"

    # The second export replaces the first.
    for folder in folders[:2]:
        command(folder, "export", "--out", "exported", *["--adapters", BASE] * bool(flags))
    for folder in ("t-model", "theirs", "exported"):
        check_companions(folder)
    if flags:
        others = [PeftModel.from_pretrained(loader.from_pretrained(BASE), "theirs")]
        others.append(
            AutoPeftModel.from_pretrained("exported") if FAMILIES[kind][1] else loader.from_pretrained("exported")
        )
        torch.testing.assert_close(*(weights(one, "adapter_model") for one in ("theirs", "exported")), rtol=0, atol=0)
    else:
        others = [] if FAMILIES[kind][1] else [loader.from_pretrained("exported")]
        torch.testing.assert_close(weights("theirs"), after, rtol=0, atol=0)
    for other in others:
        torch.testing.assert_close(other(input_ids=prompt).logits, model(input_ids=prompt).logits, rtol=0, atol=1e-3)


@pytest.mark.parametrize("date", [pytest.param("", marks=pytest.mark.long), "{{ strftime_now('%z') }}"])
def test_a_joiner_needs_the_samples_of_the_creator(date, folders, monkeypatch, capsys, caplog):
    save_base("granite", BASE)
    (BASE / "chat_template.jinja").write_text(date + (BASE / "chat_template.jinja").read_text())
    Path("other.jsonl").write_text(Path("chats.jsonl").read_text().replace('"7?"', '"7!"'))
    words, codes = ["finetune", f"--from={BASE}"], []

    def join_twice(_, peer):
        monkeypatch.setattr(_finetune.Trainer, "train", lambda *_: print("the joiner trains"))
        # The template's time zone stands in for a later day.
        monkeypatch.setenv("TZ", "EAST-9")
        for data in ("other.jsonl", "chats.jsonl"):
            code = main([*words, f"--join={peer.invitation}", f"--data={data}", f"--dir={folders[1]}"])
            codes.append((code, *capsys.readouterr()))

    monkeypatch.setattr(_finetune.Trainer, "train", join_twice)
    assert main([*words, "--name=t", "--data=chats.jsonl", f"--dir={folders[0]}"]) == 0
    assert [(code, "the joiner trains" in printed) for code, printed, _ in codes] == [(1, False), (0, True)]
    assert "Pass the same --data" in codes[0][2] and "--private" in codes[0][2] and "buffer" not in caplog.text
    height = command(folders[1], "verify")[-1]["height"]
    assert command(folders[1], "export", "--out", "exported", f"--height={height}")[-1]["whole"]


def test_a_private_session_stores_no_fingerprint_of_its_data(folders, monkeypatch):
    save_base("granite", BASE)
    descriptions = []
    monkeypatch.setattr(_finetune.Trainer, "train", lambda _, peer: descriptions.append(peer._member.description))
    assert alone(folders[0], "--lora --private --min-sites 1") == 0
    assert "constants" not in descriptions[0]


def test_a_session_of_an_earlier_release_resumes_with_its_tensors(folders, caplog):
    save_base("qwen3_5", BASE)
    config = LoraConfig(r=4, lora_alpha=8, target_modules="all-linear")
    model = get_peft_model(AutoModelForCausalLM.from_pretrained(BASE), config)
    optimizer = torch.optim.AdamW(one for one in model.parameters() if one.requires_grad)
    driftless.create("t", model, optimizer, dataset_size=180, batch_size=60, epochs=1, dir=folders[0]).close()
    assert alone(folders[0], "--lora 4") == 0
    assert contributions(folders[0]) and "only the language model" in caplog.text
    assert AutoModelForCausalLM.from_pretrained("t-model").config.model_type == "qwen3_5_text"
    assert not Path("t-model/preprocessor_config.json").exists()


# The error is at most half of the widest gap between two levels.
@pytest.mark.parametrize(("bits", "error"), [(4, 0.152), pytest.param(8, 1 / 253, marks=pytest.mark.long)])
def test_a_quantized_base_is_merged_and_replaces_an_earlier_result(bits, error, folders):
    save_base("granite", BASE)
    flags = f"--lora --base-bits {bits} --learning-rate 1e-12 --out out"
    assert alone(folders[0], f"{flags} --adapters") == alone(folders[0], flags) == 0
    assert not Path("out/adapter_config.json").exists()
    before, after = (weights(one)["model.layers.0.mlp.up_proj.weight"].view(-1, 64) for one in (BASE, "out"))
    assert error / 2 < ((after - before).abs() / before.abs().amax(1, keepdim=True)).max() <= error


@pytest.mark.long
def test_every_adapter_of_a_quantized_state_space_model_is_trained(folders):
    save_base("jamba", BASE)
    assert alone(folders[0], "--lora --base-bits 8 --adapters") == 0
    is_trained = [one.any() for name, one in weights("t-adapter", "adapter_model").items() if "lora_B" in name]
    assert is_trained and all(is_trained)


@pytest.mark.parametrize("is_bidirectional", [False, True])
def test_a_model_that_sees_its_targets_is_refused_before_it_joins(is_bidirectional, folders, capsys):
    save_base("gemma3_text", BASE)
    config = json.loads((BASE / "config.json").read_text())
    (BASE / "config.json").write_text(json.dumps(config | {"use_bidirectional_attention": is_bidirectional}))
    assert main(["finetune", "--join=nothing", "--data=chats.jsonl", f"--from={BASE}", f"--dir={folders[0]}"]) == 1
    printed = capsys.readouterr()
    assert "validation loss before" in printed.out
    assert ("sees the tokens that it should predict" in printed.err) == is_bidirectional


def test_what_cannot_work_is_refused_before_the_weights_are_read(folders, capsys):
    def refusal(flags):
        assert alone(folders[0], flags) == 1
        return capsys.readouterr().err

    save_base("granite", BASE)
    (BASE / "model.safetensors").unlink()
    assert "need --lora" in refusal("--adapters")
    assert "cannot write to" in refusal("--out chats.jsonl/model")
    config = json.loads((BASE / "config.json").read_text())
    (BASE / "config.json").write_text(json.dumps(config | {"intermediate_size": 10**7}))
    command(folders[0], "set", "--memory", "2GB")
    assert "raise `driftless set --memory`" in refusal("--device cpu")
    T5Config().save_pretrained(BASE)
    assert "DriftlessCallback" in refusal("")
