"""Every test gets data folders of its own, and leaves no node running."""

import contextlib
import os
import subprocess
from pathlib import Path

import pytest
import torch

torch.set_num_threads(1)
os.environ["OMP_NUM_THREADS"] = "1"
os.environ["DRIFTLESS_NO_UPNP"] = "1"


@pytest.fixture(autouse=True)
def seeded():
    torch.manual_seed(0)


@pytest.fixture
def folders(tmp_path):
    """Three data folders. Their nodes listen on loopback only and leave the router alone."""
    folders = [tmp_path / name for name in "abc"]
    for folder in folders:
        folder.mkdir()
        (folder / "config.toml").write_text('listen = ["127.0.0.1:0"]\nupnp = false\n')
    yield folders
    for folder in folders:
        with contextlib.suppress(subprocess.TimeoutExpired):
            subprocess.run(["driftless", "stop", "--dir", folder], capture_output=True, timeout=60)


@pytest.fixture(scope="session")
def text(tmp_path_factory):
    path = tmp_path_factory.mktemp("text") / "plays.txt"
    path.write_bytes((Path(__file__).parents[2] / "compute/data/tinyshakespeare.txt").read_bytes()[:40_000])
    return path


@pytest.fixture(scope="session")
def pretrained(tmp_path_factory):
    """The folder of a tiny Llama with random weights and a byte-level tokenizer."""
    from tokenizers import Tokenizer, decoders, models, pre_tokenizers
    from transformers import LlamaConfig, LlamaForCausalLM, PreTrainedTokenizerFast

    folder = tmp_path_factory.mktemp("pretrained")
    alphabet = sorted(pre_tokenizers.ByteLevel.alphabet())
    tokenizer = Tokenizer(models.BPE({symbol: index for index, symbol in enumerate(alphabet)}, []))
    tokenizer.pre_tokenizer, tokenizer.decoder = pre_tokenizers.ByteLevel(add_prefix_space=False), decoders.ByteLevel()
    template = "{% for m in messages %}{{ m.role }}: {{ m.content }}<|end|>{% endfor %}"
    template += "{% if add_generation_prompt %}assistant: {% endif %}"
    fast = PreTrainedTokenizerFast(tokenizer_object=tokenizer, eos_token="<|end|>", chat_template=template)
    fast.save_pretrained(folder)
    sizes = {"hidden_size": 32, "intermediate_size": 64, "num_hidden_layers": 2, "num_attention_heads": 2}
    config = LlamaConfig(vocab_size=257, max_position_embeddings=64, bos_token_id=256, eos_token_id=256, **sizes)
    torch.manual_seed(0)
    model = LlamaForCausalLM(config)
    # As in a base model, the end token is untrained, so LoRA sessions on conversations train its rows too.
    with torch.no_grad():
        model.lm_head.weight[256] = model.model.embed_tokens.weight[256] = 0
    model.save_pretrained(folder)
    return folder
