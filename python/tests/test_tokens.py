"""The tokens that are trained on, and those that are learned, are the ones of transformers."""

import json
import random
import subprocess

import pytest
from helpers import command
from tokenizers import AddedToken, Regex, Tokenizer, models, normalizers, pre_tokenizers, processors, trainers
from transformers import AutoTokenizer

UNLEARNED = 1 << 31
WORDS = [
    "the",
    "The",
    "desk",
    "is",
    "it's",
    "shut",
    "12",
    "2024",
    " ",
    "\n",
    "\n\n",
    "e\u0301",
    "é",
    "日本",
    "?",
    "(a)",
]
SPECIAL = ["<unk>", "<s>", "</s>", "<|start|>", "<|end|>"]
TEMPLATE = (
    "{{ bos_token }}{% for m in messages %}<|start|>{{ m.role }}{{ '\n' }}{% if m.role == 'user' %}{{ m.content }}"
    "<|end|>{% else %}{% generation %}{{ m.content }}<|end|>{% endgeneration %}{% endif %}{% endfor %}"
    "{% if add_generation_prompt %}<|start|>assistant{{ '\n' }}{% endif %}"
)
LLAMA_3 = r"(?i:'s|'t)|[^\r\n\p{L}\p{N}]?\p{L}+|\p{N}{1,3}| ?[^\s\p{L}\p{N}]+[\r\n]*|\s*[\r\n]+|\s+(?!\S)|\s+"
BYTES = pre_tokenizers.ByteLevel(add_prefix_space=False)
WHOLE_BYTES = pre_tokenizers.ByteLevel(add_prefix_space=False, use_regex=False)
SPLIT = pre_tokenizers.Sequence([pre_tokenizers.Split(Regex(LLAMA_3), "isolated"), WHOLE_BYTES])
# The normalizer and the pre-tokenizer in a tokenizer.json, and whether it is byte-level.
LAYOUTS = {
    "gpt2": (None, BYTES, True),
    "smollm2": (None, pre_tokenizers.Sequence([pre_tokenizers.Digits(individual_digits=True), BYTES]), True),
    "llama3": (None, SPLIT, True),
    "qwen": (normalizers.NFC(), SPLIT, True),
    "llama2": (normalizers.Sequence([normalizers.Prepend("▁"), normalizers.Replace(" ", "▁")]), None, False),
    "mistral": (None, pre_tokenizers.Metaspace(prepend_scheme="first", split=False), False),
}
# A family, its layout, and the settings that its models have.
MODELS = [
    ("gpt2", "gpt2", {}),
    ("gpt2", "gpt2", dict(tokenizer_class="GPT2Tokenizer", add_prefix_space=True)),
    ("llama", "llama2", dict(tokenizer_class="LlamaTokenizer", legacy=False)),
    ("llama", "llama2", dict(tokenizer_class="LlamaTokenizerFast", legacy=True)),
    ("llama", "llama2", dict(tokenizer_class="LlamaTokenizer", add_prefix_space=False)),
    ("llama", "llama3", dict(tokenizer_class="PreTrainedTokenizerFast")),
    ("llama", "llama3", dict(tokenizer_class="LlamaTokenizerFast")),
    ("llama", "smollm2", dict(tokenizer_class="GPT2Tokenizer")),
    ("mistral", "mistral", dict(tokenizer_class="LlamaTokenizer", legacy=False)),
    ("mistral", "llama2", dict(tokenizer_class="LlamaTokenizer", legacy=False)),
    ("phi3", "llama2", dict(tokenizer_class="LlamaTokenizer", legacy=False)),
    ("phi3", "llama3", dict(tokenizer_class="GPT2Tokenizer")),
    ("qwen2", "qwen", dict(tokenizer_class="Qwen2Tokenizer")),
    ("qwen2", "llama3", dict(tokenizer_class="LlamaTokenizerFast")),
    ("qwen3", "qwen", dict(tokenizer_class="Qwen2Tokenizer")),
    ("smollm3", "llama3", dict(tokenizer_class="PreTrainedTokenizerFast")),
]


def sentence(draw):
    return "".join(draw.choice(WORDS) + draw.choice(["", " "]) for _ in range(draw.randint(1, 12))) + "."


def save_model(folder, family, layout, settings, draw):
    """Saves everything but weights. The template's last token is listed in the tokenizer's settings alone."""
    normalizer, pre_tokenizer, is_byte_level = LAYOUTS[layout]
    tokenizer = Tokenizer(models.BPE())
    tokenizer.normalizer, tokenizer.pre_tokenizer = normalizer, pre_tokenizer
    alphabet = pre_tokenizers.ByteLevel.alphabet() if is_byte_level else list(set("▁\nuserassistant."))
    trainer = trainers.BpeTrainer(vocab_size=400, special_tokens=SPECIAL[:-1], initial_alphabet=alphabet)
    tokenizer.train_from_iterator([sentence(draw) for _ in range(200)], trainer)
    tokenizer.post_processor = processors.TemplateProcessing(single="<s> $A", special_tokens=[("<s>", 1)])
    tokenizer.save(str(folder / "tokenizer.json"))
    numbers = [0, 1, 2, 3, tokenizer.get_vocab_size()]
    listed = {n: AddedToken(one, special=True).__getstate__() for n, one in zip(numbers, SPECIAL, strict=True)}
    tokens = dict(bos_token="<s>", eos_token="</s>", unk_token="<unk>", pad_token="<unk>", added_tokens_decoder=listed)
    (folder / "tokenizer_config.json").write_text(json.dumps(settings | tokens | {"chat_template": TEMPLATE}))
    sizes = dict(hidden_size=16, intermediate_size=16, num_hidden_layers=1, num_attention_heads=2, head_dim=8)
    sizes["num_key_value_heads"] = 2
    sizes = dict(n_embd=16, n_layer=1, n_head=2, n_positions=512) if family == "gpt2" else sizes
    config = dict(model_type=family, vocab_size=512, max_position_embeddings=512, eos_token_id=2, pad_token_id=0)
    (folder / "config.json").write_text(json.dumps(config | sizes))


def preview(folder, records):
    (folder / "data.jsonl").write_text("".join(json.dumps(one) + "\n" for one in records))
    events = command(folder / "d", "preview", "--tokens", "--from", folder, "--data", folder / "data.jsonl")
    return [one["tokens"] for one in events if one["event"] == "tokens"]


@pytest.mark.parametrize("number", range(len(MODELS)))
def test_tokens_and_learned_positions_are_those_of_transformers(number, tmp_path):
    draw = random.Random(number)
    save_model(tmp_path, *MODELS[number], draw)
    tokenizer = AutoTokenizer.from_pretrained(tmp_path)
    roles = ["user", "assistant"]
    chats = [
        [dict(role=role, content="the" + sentence(draw)) for role in roles * draw.randint(1, 3)] for _ in range(20)
    ]
    for chat, ours in zip(chats, preview(tmp_path, [{"messages": one} for one in chats]), strict=True):
        theirs = tokenizer.apply_chat_template(chat, return_dict=True, return_assistant_tokens_mask=True)
        assert [token % UNLEARNED for token in ours] == theirs["input_ids"]
        assert [int(token < UNLEARNED) for token in ours] == theirs["assistant_masks"]

    # Whether or not a text has its BOS and EOS already, it ends up with one of each.
    texts = [(draw.choice(["", "<s>"]), sentence(draw), draw.choice(["", "</s>", "</s>\n"])) for _ in range(20)]
    for form in (lambda text: {"text": text}, lambda text: {"prompt": text[:3], "completion": text[3:]}):
        for (begin, text, end), ours in zip(
            texts, preview(tmp_path, [form("".join(one)) for one in texts]), strict=True
        ):
            theirs = tokenizer(begin + text + end, add_special_tokens=not begin)["input_ids"] + ([] if end else [2])
            assert [token % UNLEARNED for token in ours] == theirs and theirs.count(1) == theirs.count(2) == 1


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"tokenizer_class": "CodeLlamaTokenizer"}, ("warning: ", "CodeLlama")),
        ({"eos_token": "<e>"}, ("error: ", '"<e>"')),
    ],
)
def test_what_may_differ_gets_a_warning_and_what_does_is_refused(settings, expected, tmp_path):
    save_model(tmp_path, "llama", "llama2", {}, random.Random(0))
    path = tmp_path / "tokenizer_config.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | settings))
    (tmp_path / "a.txt").write_text("the desk")
    words = ["driftless", "preview", "--dir", tmp_path / "d", "--from", tmp_path, "--data", tmp_path / "a.txt"]
    assert expected[1] in subprocess.run(words, capture_output=True, text=True).stderr.partition(expected[0])[2]
