"""The PyTorch engine's passes: precision, memory and the frozen base."""

import copy

import pytest
import torch
from families import LARGE_WEIGHTS, TEXT, VIT
from transformers import AutoModelForCausalLM, PaliGemmaConfig, PaliGemmaForConditionalGeneration

from driftless import DriftlessError, _memory
from driftless._base import _LEVELS, FrozenLinear
from driftless._device import fastest_precision, has_bfloat16
from driftless._muon import Muon
from driftless._passes import IGNORED
from driftless._steps import Settings, Steps

CPU = torch.device("cpu")
TOKENS = torch.randint(257, (8, 17), generator=torch.Generator().manual_seed(0))
SEQUENCES = [(row[:-1], row[1:]) for row in TOKENS]


def step_of(pretrained, prepare=lambda model: None, **settings):
    """What one step of SGD adds to the parameters."""
    model = AutoModelForCausalLM.from_pretrained(pretrained).eval()
    before = torch.nn.utils.parameters_to_vector(model.parameters())
    prepare(model)
    Steps(model, Settings(CPU, 4096, **settings)).take(SEQUENCES, [torch.optim.SGD(model.parameters(), 1.0)], 1e9)
    return torch.nn.utils.parameters_to_vector(model.parameters()) - before


@pytest.fixture(scope="module")
def expected(pretrained):
    model = AutoModelForCausalLM.from_pretrained(pretrained)
    gradients = torch.autograd.grad(model(input_ids=TOKENS, labels=TOKENS).loss, list(model.parameters()))
    return -torch.cat([gradient.flatten() for gradient in gradients])


@pytest.mark.parametrize("prompt", [1, 5])
def test_a_prefix_model_has_the_loss_of_generating_its_answers_token_by_token(prompt):
    config = PaliGemmaConfig(text_config=TEXT | LARGE_WEIGHTS, vision_config=dict(VIT), projection_dim=32)
    model, rows, losses = PaliGemmaForConditionalGeneration(config).eval(), [TOKENS[0, :10], TOKENS[1, :7]], []
    for row in rows:
        for known in range(prompt, len(row)):
            types = (torch.arange(known) >= prompt).long()
            logits = model(input_ids=row[None, :known], token_type_ids=types[None]).logits
            losses.append(-logits[0, -1].log_softmax(0)[row[known]])
    sequences = [(row[:-1], row.masked_fill(torch.arange(len(row)) < prompt, IGNORED)[1:]) for row in rows]
    steps = Steps(model, Settings(CPU, 4096))
    torch.testing.assert_close(steps.gradient(sequences, []), torch.stack(losses).mean())
    assert not steps.sees_later_tokens(TOKENS[0])


def with_memory_for(tokens, recomputed_tokens=0):
    def check(model, _, given):
        if given["input_ids"].numel() > (recomputed_tokens if model.is_activation_checkpointing else tokens):
            raise torch.OutOfMemoryError("CUDA out of memory")

    return lambda model: model.register_forward_pre_hook(check, with_kwargs=True)


@pytest.mark.parametrize(("memory", "warning"), [((40,), "32 tokens"), ((0, 16), "recomputed")])
def test_a_batch_that_does_not_fit_takes_the_same_step(pretrained, expected, caplog, memory, warning):
    torch.testing.assert_close(step_of(pretrained, with_memory_for(*memory)), expected, atol=1e-6, rtol=1e-4)
    assert warning in caplog.messages[-1]


def test_a_sequence_that_cannot_fit_is_an_error(pretrained):
    with pytest.raises(DriftlessError, match="one sequence of 16 tokens does not fit"):
        step_of(pretrained, with_memory_for(15, 15))


@pytest.mark.parametrize(("free", "passes"), [(10**9, "of 128 tokens\n"), (0, "of 16 tokens and recomputed")])
def test_too_little_free_memory_gives_a_warning_and_the_same_step(pretrained, expected, capsys, caplog, free, passes):
    model = AutoModelForCausalLM.from_pretrained(pretrained)
    steps, optimizers = Steps(model, Settings(CPU, 4096)), [torch.optim.SGD(model.parameters())]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(_memory, "_resident", lambda: 0)
        steps.fit(_memory.Budget(CPU, {"limit": None, "free": free}), optimizers, length=16, batch=8)
    assert passes in capsys.readouterr().out and caplog.text.count("may swap") == (free == 0)
    steps.gradient(SEQUENCES, optimizers)
    gradient = torch.cat([one.grad.flatten() for one in model.parameters()])
    torch.testing.assert_close(-gradient, expected, atol=1e-6, rtol=1e-4)


@pytest.mark.parametrize("allocate", [torch.empty, bytearray])
def test_a_failed_allocation_is_explained(allocate):
    with pytest.raises(DriftlessError, match="out of memory; close other"), _memory.explaining_out_of_memory():
        allocate(1 << 58)


@pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16])
@pytest.mark.parametrize("shape", [(24, 32), (16, 64), (64, 16)])
def test_muon_continues_from_the_state_of_pytorchs(dtype, shape):
    ours, theirs = torch.zeros(shape), torch.zeros(shape)
    reference = torch.optim.Muon([theirs], lr=0.5, adjust_lr_fn="match_rms_adamw")
    theirs.grad = torch.randn(shape)
    reference.step()
    muon = Muon([ours.copy_(theirs)], 0.1, 0.95, dtype, fused_qkv=[])
    muon.load_state_dict(copy.deepcopy(reference.state_dict()))
    ours.grad = theirs.grad = torch.randn(shape)
    muon.step()
    reference.step()
    # The reference rounds to bfloat16.
    assert (ours - theirs).norm() < 0.03 * theirs.norm()


@pytest.mark.parametrize("has_it", [False, True])
def test_avx512_alone_does_not_count_as_bfloat16(monkeypatch, has_it):
    monkeypatch.setattr(torch.backends.cpu, "get_cpu_capability", lambda: "AVX512")
    monkeypatch.setattr(torch.cpu, "get_capabilities", lambda: {"avx512_f": True, "avx512_bf16": has_it})
    assert has_bfloat16(CPU) == has_it


@pytest.mark.parametrize(
    ("settings", "error"),
    [
        ({"precision": "bfloat16"}, 2e-2),
        ({"precision": "float16"}, 2e-3),
        pytest.param({"compiles": True}, 1e-4, marks=pytest.mark.long),
    ],
)
def test_faster_steps_are_close_to_the_exact_one(pretrained, expected, settings, error):
    assert (step_of(pretrained, **settings) - expected).norm() < error * expected.norm()


@pytest.mark.parametrize(("factor", "is_widened"), [(1.0, False), (1e4, False), (1e10, True)])
def test_a_step_whose_gradient_overflows_in_float16_is_repeated(pretrained, expected, caplog, factor, is_widened):
    def magnify(model):
        model.model.norm.register_full_backward_pre_hook(lambda _, gradients: (gradients[0] * factor,))
        model.model.embed_tokens.weight.requires_grad_(factor == 1)

    exact, found = (step_of(pretrained, magnify, precision=one) for one in ("float32", "float16"))
    assert (found - exact).norm() < 2e-2 * exact.norm() and ("overflows" in caplog.text) == is_widened


def test_a_model_whose_activations_overflow_in_float16_is_trained_and_measured(pretrained, caplog):
    def magnify(model):
        model.model.layers[0].mlp.down_proj.register_forward_pre_hook(lambda _, inputs: (inputs[0] * 1e9,))

    exact, found = (step_of(pretrained, magnify, precision=one) for one in ("bfloat16", "float16"))
    assert torch.equal(found, exact) and exact.any() and caplog.text.count("overflows") == 1
    magnify(model := AutoModelForCausalLM.from_pretrained(pretrained))
    assert Steps(model, Settings(CPU, precision="float16")).loss(TOKENS[:, :-1], TOKENS[:, 1:]).isfinite()


def test_without_a_compiler_the_step_is_taken_as_it_is(pretrained, expected, caplog, monkeypatch):
    def fail(*_, **__):
        raise RuntimeError("no compiler\nand a long explanation")

    monkeypatch.setattr(torch, "compile", fail)
    torch.testing.assert_close(step_of(pretrained, compiles=True), expected, atol=1e-6, rtol=1e-4)
    assert caplog.messages == ["note: PyTorch cannot compile on this machine, so it trains more slowly (no compiler)"]


@pytest.mark.parametrize(
    ("capability", "precision"), [((6, 1), torch.float32), ((7, 5), torch.float16), ((8, 6), torch.bfloat16)]
)
def test_a_gpu_gets_no_emulated_precision(monkeypatch, capability, precision):
    monkeypatch.setattr(torch.cuda, "get_device_capability", lambda _: capability)
    monkeypatch.setattr(
        torch.cuda, "is_bf16_supported", lambda including_emulation=True: including_emulation or capability >= (8, 0)
    )
    assert fastest_precision(torch.device("cuda")) == precision


def test_a_quantized_layer_keeps_no_wide_matrix_for_its_backward_pass():
    codes, scales = torch.randint(16, (7 * 10,)), torch.tensor([2.0, 0.5])
    layer = FrozenLinear(torch.nn.Linear(10, 7), (codes[::2] * 16 + codes[1::2]).to(torch.uint8), scales, None)
    matrix = (torch.tensor(_LEVELS)[codes] * scales.repeat_interleave(64)[:70]).view(7, 10)
    x, saved = torch.randn(3, 10, requires_grad=True), []
    with torch.autograd.graph.saved_tensors_hooks(saved.append, lambda _: None):
        y = layer(x)
    y.sum().backward()
    torch.testing.assert_close((y, x.grad[0]), (x @ matrix.T, matrix.sum(0)))
    assert saved == []
