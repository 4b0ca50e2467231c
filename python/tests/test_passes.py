"""Chats of skewed lengths are split into passes that waste little, and still give the gradient of the whole batch."""

import random

import pytest
import torch
from transformers import AutoModelForCausalLM

from driftless._passes import IGNORED
from driftless._steps import Settings, Steps

CPU = torch.device("cpu")


def chat(length):
    """The tokens and labels of a chat whose last quarter is the answer."""
    tokens = torch.randint(256, (length + 1,))
    return tokens, tokens.masked_fill(torch.arange(length + 1) < 3 * length // 4, IGNORED)


def take_gradient(model, steps, chats):
    """Compares with the loss of transformers on each chat alone. Returns the shape of each pass."""
    learned = sum(int((labels[1:] >= 0).sum()) for _, labels in chats)
    expected = sum(model(ids[None], labels=labels[None], num_items_in_batch=learned).loss for ids, labels in chats)
    gradients, shapes = torch.autograd.grad(expected, list(model.parameters())), []
    sequences = [(tokens[:-1], labels[1:]) for tokens, labels in chats]
    with model.get_input_embeddings().register_forward_pre_hook(lambda _, given: shapes.append(tuple(given[0].shape))):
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
