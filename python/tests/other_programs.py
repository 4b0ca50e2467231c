"""llama.cpp and Ollama run an export as transformers does. `./test long exports` runs this file."""

import contextlib
import json
import os
import shutil
import socket
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

import pytest
import sentencepiece
import transformers
from families import LARGE_WEIGHTS
from helpers import command
from test_engines import CHATS, install
from transformers import AutoConfig, AutoModelForCausalLM, AutoTokenizer

# Each family's way to begin and end a turn.
TURNS = {
    "llama": ("<|start_header_id|>", "<|end_header_id|>\n", "<|eot_id|>"),
    "qwen3": ("<|im_start|>", "\n", "<|im_end|>"),
    "mistral": ("[INST]", "[/INST]", "</s>"),
    "gemma3_text": ("<start_of_turn>", "\n", "<end_of_turn>"),
}
BYTE_LEVEL = ("llama", "qwen3")
QUESTION = [{"role": "user", "content": "7?"}]


def tokenizer_of(kind, text):
    """The converter accepts only the byte-level tokenizers that it knows, and any of SentencePiece."""
    start, middle, end = TURNS[kind]
    markers = [one.strip() for one in TURNS[kind] if one.strip()]
    if kind in BYTE_LEVEL:
        tokenizer = AutoTokenizer.from_pretrained("HuggingFaceTB/SmolLM2-135M-Instruct")
    else:
        options = {"model_type": "bpe", "byte_fallback": True, "normalization_rule_name": "identity"}
        options |= {"remove_extra_whitespaces": False, "add_dummy_prefix": False, "minloglevel": 2}
        symbols = [one for one in markers if one != "</s>"]
        sentencepiece.SentencePieceTrainer.train(
            input=text, model_prefix="base/tokenizer", vocab_size=400, control_symbols=symbols, **options
        )
        special = {"bos_token": "<s>", "eos_token": "</s>", "unk_token": "<unk>", "pad_token": "<unk>"}
        tokenizer = transformers.GemmaTokenizer.from_pretrained("base", mask_token=None, **special)
    tokenizer.add_special_tokens({"extra_special_tokens": markers})
    turns = f"{{% for m in messages %}}{start}{{{{ m.role }}}}{middle}{{{{ m.content }}}}{end}{{% endfor %}}"
    first = "" if kind in BYTE_LEVEL else "{{ bos_token }}"
    tokenizer.chat_template = f"{first}{turns}{{% if add_generation_prompt %}}{start}assistant{middle}{{% endif %}}"
    return tokenizer


@contextlib.contextmanager
def server(words, ready):
    """Yields a function that posts to it."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    environment = os.environ | {"OLLAMA_HOST": f"127.0.0.1:{port}", "HOME": os.getcwd(), "OLLAMA_NO_CLOUD": "1"}

    def post(path, **body):
        data = json.dumps(body).encode() if body else None
        return json.load(urllib.request.urlopen(f"http://127.0.0.1:{port}/{path}", data))

    with subprocess.Popen(words.format(port=port).split(), env=environment) as process:
        try:
            while process.poll() is None:
                with contextlib.suppress(OSError):
                    post(ready)
                    break
                time.sleep(0.1)
            yield post, environment
        finally:
            process.terminate()


@pytest.mark.parametrize("kind", TURNS)
def test_an_export_gets_the_same_prompt_and_gives_the_same_answer(kind, folders, text, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    install(monkeypatch, "")
    Path("base").mkdir()
    Path("chats.jsonl").write_text("".join(json.dumps({"messages": chat}) + "\n" for chat in CHATS))
    (tokenizer := tokenizer_of(kind, text)).save_pretrained("base")
    # Published models state these for the converter, although transformers does not write them.
    config, told = Path("base/tokenizer_config.json"), {"add_bos_token": kind not in BYTE_LEVEL}
    config.write_text(json.dumps(json.loads(config.read_text()) | told | {"add_prefix_space": False}))
    sizes = dict(hidden_size=64, intermediate_size=64, num_hidden_layers=6, max_position_embeddings=256, head_dim=32)
    sizes |= dict(num_attention_heads=2, num_key_value_heads=1, vocab_size=len(tokenizer), **LARGE_WEIGHTS)
    ends = dict(bos_token_id=tokenizer.bos_token_id, eos_token_id=tokenizer.eos_token_id)
    AutoModelForCausalLM.from_config(AutoConfig.for_model(kind, **sizes, **ends)).save_pretrained("base")
    command(folders[0], "new", "t", "--from=base", "--data=chats.jsonl", "--learning-rate=0.01", "--device=cpu")
    command(folders[0], "export", "--out=model")

    tokenizer, model = AutoTokenizer.from_pretrained("model"), AutoModelForCausalLM.from_pretrained("model")
    # Both programs add the first token themselves.
    prompt = tokenizer.apply_chat_template(QUESTION, add_generation_prompt=True, tokenize=False).removeprefix("<s>")
    tokens = tokenizer.apply_chat_template(QUESTION, add_generation_prompt=True, return_tensors="pt")["input_ids"]
    assert tokenizer.decode(model.generate(tokens, max_new_tokens=8)[0, tokens.shape[1] :]) == f"yes{TURNS[kind][2]}"
    converter = shutil.which("convert_hf_to_gguf.py")
    subprocess.run([sys.executable, converter, "model", "--outfile=model.gguf", "--outtype=f32"], check=True)

    with server("llama-server --model model.gguf --port {port}", "health") as (post, _):
        assert post("apply-template", messages=QUESTION)["prompt"] == prompt
        assert post("tokenize", content=prompt, add_special=True)["tokens"] == tokens[0].tolist()
        (choice,) = post("v1/chat/completions", messages=QUESTION, temperature=0, max_tokens=8)["choices"]
        assert (choice["message"]["content"], choice["finish_reason"]) == ("yes", "stop")

    with server("ollama serve", "api/version") as (post, environment):
        Path("Modelfile").write_text("FROM ./model.gguf\n")
        subprocess.run(["ollama", "create", "t"], env=environment, check=True)
        options = {"model": "t", "stream": False, "options": {"temperature": 0, "num_predict": 8}}
        answers = [post("api/generate", prompt=prompt, raw=True, **options)]
        # Earlier versions ignore the model's own template.
        if [int(part) for part in post("api/version")["version"].split(".")[:2]] >= [0, 30]:
            answers.append(post("api/generate", prompt=QUESTION[0]["content"], **options))
        for answer in answers:
            assert (answer["response"], answer["done_reason"]) == ("yes", "stop")
            assert answer["prompt_eval_count"] == tokens.shape[1]
