"""`driftless new --from` continues an adapter that PEFT has written."""

import json
import subprocess

import pytest
import torch
from helpers import command
from peft import LoraConfig, get_peft_model
from transformers import AutoModelForCausalLM

SETTINGS = [
    dict(r=2, lora_alpha=7, target_modules=["q_proj", "v_proj"], trainable_token_indices=[9, 3]),
    dict(r=4, use_rslora=True, target_modules="all-linear", rank_pattern={"up_proj": 6}, alpha_pattern={"o_proj": 1}),
]


def save_adapter(pretrained, folder, settings):
    torch.manual_seed(1)
    model = get_peft_model(AutoModelForCausalLM.from_pretrained(pretrained), LoraConfig(**settings))
    for tensor in (one for one in model.parameters() if one.requires_grad):
        torch.nn.init.normal_(tensor, std=0.1)
    model.save_pretrained(folder / "adapter")
    chats = [[{"role": "user", "content": f"{n}?"}, {"role": "assistant", "content": "yes"}] for n in range(20)]
    (folder / "chats.jsonl").write_text("".join(json.dumps({"messages": chat}) + "\n" for chat in chats))
    return model, ["new", "t", "--from", folder / "adapter", "--data", folder / "chats.jsonl", "--stop-at=1"]


@pytest.mark.parametrize("settings", SETTINGS)
def test_a_session_begins_with_the_model_that_peft_merges(settings, pretrained, folders, tmp_path):
    model, new = save_adapter(pretrained, tmp_path, settings)
    command(folders[0], *new, "--learning-rate=1e-7", "--period=1")
    command(folders[0], "export", "--out", tmp_path / "merged")
    ours = AutoModelForCausalLM.from_pretrained(tmp_path / "merged")
    torch.testing.assert_close(ours.state_dict(), model.merge_and_unload().state_dict(), rtol=0, atol=1e-5)


@pytest.mark.parametrize("settings", [dict(use_dora=True), dict(modules_to_save=["norm"])])
def test_an_adapter_that_is_more_than_lora_is_refused(settings, pretrained, folders, tmp_path):
    _, new = save_adapter(pretrained, tmp_path, dict(target_modules=["q_proj"], **settings))
    refusal = subprocess.run(["driftless", "--dir", folders[0], *new], capture_output=True, text=True)
    assert refusal.returncode == 1 and next(iter(settings)) in refusal.stderr and "merge" in refusal.stderr
