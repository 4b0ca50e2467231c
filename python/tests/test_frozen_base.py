"""A pass keeps no converted copy of the frozen matrices, and its gradient is that of the plain model."""

import copy
import functools

import pytest
import torch
from peft import LoraConfig, get_peft_model
from transformers import AutoConfig, AutoModelForCausalLM

from driftless import _adapters, _steps
from driftless._steps import Settings, Steps

CPU = torch.device("cpu")
TOKENS = torch.arange(5)[None]
SIZES = dict(vocab_size=16, hidden_size=128, num_hidden_layers=1, num_attention_heads=2, bos_token_id=0, eos_token_id=0)
# The relative error that each type may give a gradient.
ROUNDING = {"bfloat16": 0.06, "float16": 0.03}


def adapted(kind, dtype=torch.bfloat16):
    """A model with adapters, and the number of its blocks' weights."""
    config = AutoConfig.for_model(kind, **SIZES, **{"llama": {"intermediate_size": 384}}.get(kind, {}))
    model = AutoModelForCausalLM.from_config(config).to(dtype)
    weights = sum(one.numel() for name, one in model.named_parameters() if ".0." in name)
    adapters = LoraConfig(r=2, target_modules="all-linear", init_lora_weights=False, fan_in_fan_out=kind == "gpt2")
    return get_peft_model(model, adapters).eval(), weights


def gradient_of(model):
    return torch.cat([one.grad.flatten() for one in model.parameters() if one.requires_grad])


def compare(model, plain, settings, recomputes=False):
    """Returns the bytes that autograd has saved, without the model's own tensors."""
    plain.float()(input_ids=TOKENS, labels=TOKENS).loss.backward()
    steps, saved = Steps(model, settings), []
    if recomputes:
        steps._recompute_above(0)
    with torch.autograd.graph.saved_tensors_hooks(lambda one: saved.append(one) or one, lambda one: one):
        # This cancels the loss scale, whose first value overflows.
        steps.loss(TOKENS[:, :-1], TOKENS[:, 1:], learned=4 * int(steps._scaler.get_scale()))
    found, expected = gradient_of(model), gradient_of(plain)
    assert (found - expected).norm() < ROUNDING[settings.precision] * expected.norm()
    storages = {one.untyped_storage() for one in saved} - {one.untyped_storage() for one in model.parameters()}
    return sum(one.nbytes() for one in storages)


@pytest.mark.parametrize(("kind", "dtype"), [("llama", torch.bfloat16), ("gpt2", torch.float32)])
def test_a_base_of_another_type_is_not_kept_in_float16_too(kind, dtype):
    model, weights = adapted(kind, dtype)
    before = copy.deepcopy(model.state_dict())
    assert compare(model, copy.deepcopy(model), Settings(CPU, precision="float16")) < 0.5 * weights
    torch.testing.assert_close(model.state_dict(), before, rtol=0, atol=0)


@pytest.mark.long
@torch.compiler.config.patch(force_disable_caches=True)
@pytest.mark.parametrize(
    ("bits", "precision", "recomputes"), [(4, "bfloat16", False), (8, "bfloat16", True), (None, "float16", False)]
)
def test_a_compiled_block_keeps_no_converted_matrix(bits, precision, recomputes, monkeypatch):
    from torch._functorch.aot_autograd import make_boxed_func
    from torch._inductor import compile_fx

    def run_as_it_is(graph, *_, **__):
        graphs.append(graph)
        return make_boxed_func(graph.forward)

    # Inductor chooses what to save, but generates no code.
    monkeypatch.setattr(compile_fx, "compile_fx", functools.partial(compile_fx.compile_fx, inner_compile=run_as_it_is))
    # The probe for a compiler has graphs of its own.
    monkeypatch.setattr(_steps, "_has_compiler", lambda _: True)
    torch.compiler.reset()
    (model, weights), graphs = adapted("llama"), []
    if bits:
        _adapters.quantize(model, bits, CPU)
    plain = copy.deepcopy(model)
    for layer in (one for one in list(plain.modules()) if bits and hasattr(one, "lora_A")):
        layer.base_layer = layer.base_layer.widened()
    assert compare(model, plain, Settings(CPU, precision=precision, compiles=True), recomputes) < 0.5 * weights
    assert len(graphs) == 2, "the block is one graph in each direction"
