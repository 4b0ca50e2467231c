"""Models that the built-in engines lack are fine-tuned with the commands that their refusal prints."""

import json
import shlex
import subprocess

import pytest
import torch
from helpers import python
from transformers import AutoConfig, AutoModelForCausalLM, AutoTokenizer

SIZES = dict(vocab_size=257, hidden_size=32, intermediate_size=64, num_hidden_layers=2, max_position_embeddings=64)
HEADS = dict(num_attention_heads=2, num_key_value_heads=1, head_dim=16, bos_token_id=256, eos_token_id=256)
EXPERTS = dict(num_experts=4, num_experts_per_tok=2, moe_intermediate_size=16)
# LoRA freezes the output layer. With the default of 0.02 its logits stay below 0.7, and training stalls in some runs.
LARGE_WEIGHTS = dict(initializer_range=0.2)


@pytest.mark.parametrize(
    ("kind", "settings", "flags"),
    [("gemma3_text", LARGE_WEIGHTS, ["--lora"]), pytest.param("qwen3_moe", EXPERTS, [], marks=pytest.mark.long)],
)
def test_two_peers_fine_tune_with_the_printed_commands(kind, settings, flags, folders, pretrained, tmp_path):
    model, data = tmp_path / "a model", tmp_path / "chats.jsonl"
    AutoModelForCausalLM.from_config(AutoConfig.for_model(kind, **SIZES, **HEADS, **settings)).save_pretrained(model)
    tokenizer = AutoTokenizer.from_pretrained(pretrained)
    tokenizer.save_pretrained(model)
    chats = [[{"role": "user", "content": f"{n}?"}, {"role": "assistant", "content": "yes"}] for n in range(200)]
    data.write_text("".join(json.dumps({"messages": chat}) + "\n" for chat in chats))
    new = ["driftless", "--dir", folders[0], "new", "t", "--from", model, "--data", data, "--learning-rate=0.01"]
    quantized = subprocess.run([*new, "--lora", "--base-bits=4"], capture_output=True, text=True)
    refused = subprocess.run([*new, *flags], capture_output=True, text=True)
    assert "have no --base-bits" in quantized.stderr and "have no" not in refused.stderr
    create, join = (shlex.split(line)[1:] for line in refused.stderr.splitlines() if line.startswith("  python -m"))

    creator = python(*create, "--start-with", 2, cwd=tmp_path)
    invitation = next(line for line in creator.stdout if line.startswith("invitation: ")).split()[1]
    joiner = python(*(invitation if word == "INVITATION" else word for word in join), "--dir", folders[1], cwd=tmp_path)
    assert [peer.communicate()[0].count("the session is complete") for peer in (joiner, creator)] == [1, 1]

    ours, theirs = (AutoModelForCausalLM.from_pretrained(tmp_path / out) for out in ("t-model", "finetuned-model"))
    torch.testing.assert_close(ours.state_dict(), theirs.state_dict(), rtol=0, atol=0)
    prompt = tokenizer.apply_chat_template(chats[0][:1], add_generation_prompt=True, return_tensors="pt")["input_ids"]
    assert tokenizer.decode(ours.generate(prompt, max_new_tokens=4)[0, prompt.shape[1] :]) == "yes<|end|>"
