"""The loss from chunks of the learned tokens' logits is the one that transformers computes from all logits."""

import pytest
import torch
from families import FAMILIES, LARGE_WEIGHTS, TEXT, save_base
from peft import LoraConfig, get_peft_model
from transformers import AutoConfig, AutoModelForCausalLM

from driftless import _head
from driftless._passes import IGNORED
from driftless._steps import Settings, Steps

TOKENS = torch.randint(256, (3, 20), generator=torch.Generator().manual_seed(0))
# Two answers in each row, with 23 tokens in all.
LABELS = TOKENS.where(torch.arange(20) % 10 >= torch.tensor([[5], [6], [8]]), IGNORED)
LABELS[2, 3] = TOKENS[2, 3]


@pytest.fixture(autouse=True)
def chunks_of_five(monkeypatch):
    monkeypatch.setattr(_head, "_MAX_LOGITS", 5 * TEXT["vocab_size"])


def tiny(kind, **settings):
    return AutoModelForCausalLM.from_config(AutoConfig.for_model(kind, **TEXT, **LARGE_WEIGHTS, **settings)).eval()


def compare(model, head):
    """Returns the rows of each run of the output layer, and the number of runs of the first attention's `q_proj`."""
    trained = [one for one in model.parameters() if one.requires_grad]
    logits = model(input_ids=TOKENS[:, :-1], use_cache=False).logits
    expected = torch.nn.functional.cross_entropy(logits.transpose(1, 2), LABELS[:, 1:])
    gradients = torch.autograd.grad(expected, trained, allow_unused=True)
    rows, runs = [], []
    head.register_forward_hook(lambda _, __, logits: rows.append(logits.shape[:-1].numel()))
    query = next(
        one for name, one in model.named_modules() if name.endswith(("q_proj", "q_a_proj")) and "vis" not in name
    )
    query.register_forward_hook(lambda *_: runs.append(1))
    sequences = list(zip(TOKENS[:, :-1], LABELS[:, 1:], strict=True))
    torch.testing.assert_close(Steps(model, Settings(torch.device("cpu"), 4096)).gradient(sequences, []), expected)
    torch.testing.assert_close([one.grad for one in trained], list(gradients), atol=1e-5, rtol=1e-4)
    return rows, len(runs)


@pytest.mark.parametrize(
    ("kind", "settings"),
    [
        ("llama", {"tie_word_embeddings": True}),
        ("gemma2", {"final_logit_softcapping": 0.5}),
        ("granite", {"logits_scaling": 4.0}),
    ],
)
@pytest.mark.parametrize("has_adapters", [False, True])
def test_the_head_gets_only_learned_rows_and_the_body_runs_once(kind, settings, has_adapters):
    model = tiny(kind, **settings)
    if has_adapters:
        config = LoraConfig(target_modules="all-linear", init_lora_weights=False, trainable_token_indices=[3, 200])
        model = get_peft_model(model, config)
    assert compare(model, model.get_output_embeddings()) == ([5, 5, 5, 5, 3], 1)


@pytest.mark.long
@pytest.mark.parametrize("kind", FAMILIES)
def test_every_family_has_its_own_loss_in_chunks(kind, tmp_path):
    model = save_base(kind, tmp_path).from_pretrained(tmp_path)
    assert compare(model, model.get_output_embeddings()) == ([5, 5, 5, 5, 3], 1)


def test_a_model_that_names_no_output_layer_computes_all_logits():
    model = tiny("llama")
    model.get_output_embeddings = lambda: None
    assert compare(model, model.lm_head) == ([57], 1)
