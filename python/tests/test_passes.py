"""Chats of skewed lengths are split into passes that waste little, and still give the gradient of the whole batch."""

import random

import pytest
import torch
from transformers import AutoModelForCausalLM

from driftless import _memory
from driftless._passes import IGNORED
from driftless._steps import Settings, Steps

CPU = torch.device("cpu")


def chat(length):
    """The tokens and labels of a chat whose last quarter is the answer."""
    tokens = torch.randint(256, (length + 1,))
    return tokens, tokens.masked_fill(torch.arange(length + 1) < 3 * length // 4, IGNORED)


def take_gradient(model, steps, chats):
    """Compares with the loss of transformers on each chat alone. Returns the shape of each run of a block."""
    learned = sum(int((labels[1:] >= 0).sum()) for _, labels in chats)
    expected = sum(model(ids[None], labels=labels[None], num_items_in_batch=learned).loss for ids, labels in chats)
    gradients, shapes = torch.autograd.grad(expected, list(model.parameters())), []
    sequences = [(tokens[:-1], labels[1:]) for tokens, labels in chats]
    with model.model.layers[0].mlp.register_forward_pre_hook(lambda _, given: shapes.append(given[0].shape[:2])):
        loss = steps.gradient(sequences, [torch.optim.SGD(model.parameters())])
    torch.testing.assert_close(loss, expected)
    torch.testing.assert_close([one.grad for one in model.parameters()], list(gradients), atol=1e-6, rtol=1e-4)
    return shapes


@pytest.fixture
def model(pretrained):
    return AutoModelForCausalLM.from_pretrained(pretrained)


def test_little_of_a_batch_is_padding(model):
    dice, steps = random.Random(1), Steps(model, Settings(CPU))
    batches = [[int(110 * dice.lognormvariate(0, 0.6)) for _ in range(8)] for _ in range(4)]
    shapes = [shape for lengths in batches for shape in take_gradient(model, steps, list(map(chat, lengths)))]
    useful = sum(map(sum, batches))
    assert sum(8 * max(lengths) for lengths in batches) > 1.6 * useful
    assert sum(count * length for count, length in shapes) < 1.1 * useful and len(shapes) < 24


@pytest.mark.parametrize(("free", "long_runs"), [(10**9, 1), (9 * 10**6, 2)])
def test_one_long_chat_leaves_the_passes_of_the_others_alone(model, monkeypatch, caplog, free, long_runs):
    monkeypatch.setattr(_memory, "_resident", lambda: 0)
    steps = Steps(model, Settings(CPU))
    steps.fit(_memory.Budget(CPU, {"free": free}), [torch.optim.SGD(model.parameters())], length=1000, batch=4)
    shapes = take_gradient(model, steps, [chat(40), chat(1000), chat(38), chat(100)])
    assert shapes == [(1, 1000)] * long_runs + [(1, 100), (2, 40)] and "memory" not in caplog.text


def test_after_a_failed_allocation_only_long_chats_are_recomputed(model, caplog):
    def allocate(_, __, given):
        if "input_ids" in given and given["input_ids"].numel() > 200 and not model.is_activation_checkpointing:
            raise torch.OutOfMemoryError("CUDA out of memory")

    model.register_forward_pre_hook(allocate, with_kwargs=True)
    shapes = take_gradient(model, Steps(model, Settings(CPU)), [chat(40), chat(300)])
    assert shapes == [(1, 300), (1, 300), (1, 40)] and "for sequences above 150 tokens" in caplog.text
