"""The PyTorch engine's passes: precision, memory and the frozen base."""

import pytest
import torch
from transformers import AutoModelForCausalLM

from driftless import DriftlessError
from driftless._base import _LEVELS, FrozenLinear
from driftless._steps import Settings, Steps, fastest_precision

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
