"""Trains a built-in language model with transformers, taking the same steps as the built-in engine."""

import contextlib
import functools
import math
import os
from typing import Any

import torch
from accelerate import init_empty_weights
from peft import LoraConfig, inject_adapter_in_model
from torch import nn
from transformers import AutoConfig, AutoModelForCausalLM

from driftless._base import load_base
from driftless._device import has_bfloat16
from driftless._errors import DriftlessError
from driftless._member import Member
from driftless._memory import Budget, OverLimitError
from driftless._muon import Muon
from driftless._parameters import Parameters
from driftless._passes import IGNORED, Sequences
from driftless._steps import Settings, Steps, adamw

# The flags of a token: it begins a packed sequence, and the loss does not cover it (the sign bit).
_FIRST = 1 << 30
_TOKEN = _FIRST - 1


def train_to_end(member: Member, settings: Settings) -> None:
    """Trains until the session ends, and closes the member."""
    try:
        if not member.has_ended:
            train(member, settings)
    except BaseException as error:
        # As when the node enforces a limit, the session stops without a failure.
        member.close(None if isinstance(error, OverLimitError) else error)
        raise
    member.close()


def train(member: Member, given: Settings) -> None:
    """Trains until the session ends, within the node's limits."""
    description, settings = member.description, member.description["language"]
    if settings is None:
        raise DriftlessError("this session trains a script's own model; join it with `driftless.join` in that script")
    parameters, optimizers, steps = _prepare(description, given)
    member.adopt(parameters, optimizers)
    member.measure = functools.partial(_measure, steps)
    member.obeys_limits = True
    member.begin(rows=0, lookahead=0)
    while (order := member.next_order()) is not None:
        batches = order["tokens"].view(len(order["learning_rates"]), -1, settings["context"] + 1)
        losses = []
        for rows, rate in zip(batches, order["learning_rates"], strict=True):
            for group in (group for optimizer in optimizers for group in optimizer.param_groups):
                group["lr"] = rate * group["scale"]
            losses.append(steps.take(_sequences(rows), optimizers, settings["clip"]))
        member.finish_order(losses)


@torch.no_grad()
def _measure(steps: Steps, row: torch.Tensor) -> torch.Tensor:
    sequences = _sequences(row[None])
    nats = sum(steps.loss(inputs[None], targets[None]).item() for inputs, targets in sequences)
    learned = sum(int((targets >= 0).sum()) for _, targets in sequences)
    return torch.tensor([nats, learned], dtype=torch.float32, device="cpu")


def _prepare(description: dict[str, Any], given: Settings) -> tuple[Parameters, list[torch.optim.Optimizer], Steps]:
    """Builds the session's model and its optimizers within the memory budget."""
    settings, budget = description["language"], Budget(given.device, description.get("memory"))
    weights = sum(4 * math.prod(tensor["shape"]) for tensor in description["tensors"])
    base = os.path.getsize(settings["lora"]["base"]) if settings["lora"] else 0
    # The trained weights are built on the host, and each will have a gradient.
    budget.require(budget.held() + base + 2 * weights, on_host=weights)
    model, trained = _model(settings, [tensor["name"] for tensor in description["tensors"]], given.device)
    optimizers, steps = _optimizers(settings, trained, given), Steps(model, given)
    steps.prepare(description, budget, optimizers, settings["context"])
    return Parameters(model, trained, {}), optimizers, steps


def _model(settings: dict[str, Any], names: list[str], device: torch.device) -> tuple[Any, dict[str, torch.Tensor]]:
    """The model, and its trained tensors under the session's names."""
    config, lora = AutoConfig.for_model(**settings["config"]), settings["lora"]
    if is_gpt2 := config.model_type == "gpt2":
        # The same function as "gelu_new", in one kernel.
        config.activation_function = "gelu_pytorch_tanh"
    with init_empty_weights(include_buffers=False) if lora else contextlib.nullcontext():
        model = AutoModelForCausalLM.from_config(config).float()
    prefix = "transformer." if is_gpt2 else ""
    rows: dict[str, torch.Tensor] = {}
    if lora:
        targets = [prefix + name.removesuffix(".lora_A.weight") for name in names if name.endswith(".lora_A.weight")]
        adapters = LoraConfig(r=lora["rank"], lora_alpha=lora["alpha"], target_modules=targets, fan_in_fan_out=is_gpt2)
        model = inject_adapter_in_model(adapters, model)
        load_base(model, lora["base"], device)
    # The built-in engine has no dropout.
    model.to(device).eval()
    if lora and lora["tokens"]:
        rows = _add_token_rows(model, torch.tensor(lora["tokens"], device=device), "token_rows.head" in names)
    own = {name.removeprefix(prefix).replace(".default.", "."): one for name, one in model.named_parameters()}
    return model, {name: tensor for name, tensor in own.items() if tensor.requires_grad} | rows


def _add_token_rows(model: Any, tokens: torch.Tensor, has_own_head: bool) -> dict[str, torch.Tensor]:
    """Adds trained offsets to some rows of the frozen embedding and head."""
    embedding = model.get_input_embeddings()
    names = ["token_rows.embedding", *["token_rows.head"] * has_own_head]
    shape = (len(tokens), embedding.embedding_dim)
    rows = {name: torch.zeros(shape, device=tokens.device, requires_grad=True) for name in names}

    def embed(_: nn.Module, inputs: tuple[torch.Tensor], output: torch.Tensor) -> torch.Tensor:
        return output.add(torch.eq(inputs[0].unsqueeze(-1), tokens).to(output.dtype) @ rows[names[0]])

    def predict(_: nn.Module, inputs: tuple[torch.Tensor], logits: torch.Tensor) -> torch.Tensor:
        return logits.index_add(-1, tokens, (inputs[0] @ rows[names[-1]].T).to(logits.dtype))

    embedding.register_forward_hook(embed)
    model.get_output_embeddings().register_forward_hook(predict)
    return rows


def _optimizers(
    settings: dict[str, Any], trained: dict[str, torch.Tensor], given: Settings
) -> list[torch.optim.Optimizer]:
    """Weight decay applies to matrices only. Muon takes those of the blocks, unless adapters are trained."""
    muon, decay = None if settings["lora"] else settings["muon"], settings["weight_decay"]
    in_blocks = {name for name in trained if muon and name.startswith(("h.", "model.layers."))}
    matrices = {name: tensor for name, tensor in trained.items() if tensor.dim() == 2}
    groups = [
        {"params": [one for name, one in matrices.items() if name not in in_blocks], "weight_decay": decay, "scale": 1},
        {"params": [one for name, one in trained.items() if name not in matrices], "weight_decay": 0.0, "scale": 1},
    ]
    if settings["sgd"]:
        return [torch.optim.SGD(groups, foreach=False)]
    others = adamw(groups, given.device, betas=tuple(settings["betas"]), eps=settings["epsilon"])
    if muon is None:
        return [others]
    group = {"params": [one for name, one in matrices.items() if name in in_blocks], "scale": muon["rate"]}
    dtype = torch.bfloat16 if given.precision != "float32" and has_bfloat16(given.device) else torch.float32
    fused_qkv = [one for name, one in matrices.items() if name.endswith("c_attn.weight")]
    return [others, Muon([group], decay, muon["momentum"], dtype, fused_qkv)]


def _sequences(rows: torch.Tensor) -> Sequences:
    """The inputs and targets of each sequence in a batch. A row is one text or several packed ones."""
    sequences = []
    for row in rows.long():
        for part in row.tensor_split((row & _FIRST).nonzero().flatten()):
            targets = part[1:].where(part[1:] >= 0, IGNORED)
            if len(learned := (targets >= 0).nonzero()):
                length = int(learned[-1]) + 1
                sequences.append((part[:length] & _TOKEN, targets[:length]))
    return sequences
