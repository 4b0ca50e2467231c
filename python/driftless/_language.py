"""Trains a built-in language model with transformers, taking the same steps as the built-in engine."""

from collections.abc import Iterator
from typing import Any

import torch
from peft import LoraConfig, inject_adapter_in_model
from torch import nn
from torch.nn.utils.rnn import pad_sequence
from transformers import AutoConfig, AutoModelForCausalLM

from driftless._base import read_base
from driftless._errors import DriftlessError
from driftless._member import Member
from driftless._parameters import Parameters

# The flags of a token: it begins a packed sequence, and the loss does not cover it (the sign bit).
_FIRST = 1 << 30
_TOKEN = _FIRST - 1
_IGNORED = -100


def train(member: Member, device: torch.device, tokens_per_pass: int) -> None:
    """Trains until the session ends. A batch with more than `tokens_per_pass` tokens takes several passes."""
    settings = member.description["language"]
    if settings is None:
        raise DriftlessError("this session trains a script's own model; join it with `driftless.join` in that script")
    model, trained = _model(settings, [tensor["name"] for tensor in member.description["tensors"]], device)
    optimizers = _optimizers(settings, trained)
    member.adopt(Parameters(model, trained, {}), optimizers)
    member.begin(rows=0, lookahead=0)
    use_bf16 = device.type == "cuda" and torch.cuda.is_bf16_supported()
    while (order := member.next_order()) is not None:
        steps = order["tokens"].view(len(order["learning_rates"]), -1, settings["context"] + 1)
        losses = []
        for rows, rate in zip(steps, order["learning_rates"], strict=True):
            losses.append(_backward(model, _sequences(rows), device, tokens_per_pass, use_bf16))
            nn.utils.clip_grad_norm_(trained.values(), settings["clip"])
            for optimizer in optimizers:
                for group in optimizer.param_groups:
                    group["lr"] = rate * group["scale"]
                optimizer.step()
                optimizer.zero_grad()
        member.finish_order(losses)


def _model(settings: dict[str, Any], names: list[str], device: torch.device) -> tuple[Any, dict[str, torch.Tensor]]:
    """The model, and its trained tensors under the session's names."""
    config = AutoConfig.for_model(**settings["config"])
    model = AutoModelForCausalLM.from_config(config).float()
    is_gpt2 = config.model_type == "gpt2"
    prefix = "transformer." if is_gpt2 else ""
    rows: dict[str, torch.Tensor] = {}
    if lora := settings["lora"]:
        base = read_base(lora["base"], {name: tensor.shape for name, tensor in model.named_parameters()})
        if missing := {name for name, _ in model.named_parameters()} - set(base):
            raise DriftlessError(f"the session's base model lacks {min(missing)}, which transformers expects")
        model.load_state_dict(base, strict=False)
        targets = [prefix + name.removesuffix(".lora_A.weight") for name in names if name.endswith(".lora_A.weight")]
        adapters = LoraConfig(r=lora["rank"], lora_alpha=lora["alpha"], target_modules=targets, fan_in_fan_out=is_gpt2)
        model = inject_adapter_in_model(adapters, model)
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
    rows = {name: embedding.weight.new_zeros(len(tokens), embedding.embedding_dim).requires_grad_() for name in names}

    def embed(_: nn.Module, inputs: tuple[torch.Tensor], output: torch.Tensor) -> torch.Tensor:
        return output.add(torch.eq(inputs[0].unsqueeze(-1), tokens).to(output.dtype) @ rows[names[0]])

    def predict(_: nn.Module, inputs: tuple[torch.Tensor], logits: torch.Tensor) -> torch.Tensor:
        return logits.index_add(-1, tokens, (inputs[0] @ rows[names[-1]].T).to(logits.dtype))

    embedding.register_forward_hook(embed)
    model.get_output_embeddings().register_forward_hook(predict)
    return rows


def _optimizers(settings: dict[str, Any], trained: dict[str, torch.Tensor]) -> list[torch.optim.Optimizer]:
    """Weight decay applies to matrices only. Muon takes those of the blocks, unless adapters are trained."""
    muon, decay = None if settings["lora"] else settings["muon"], settings["weight_decay"]
    in_blocks = {name for name in trained if muon and name.startswith(("h.", "model.layers."))}
    matrices = {name: tensor for name, tensor in trained.items() if tensor.dim() == 2}
    groups = [
        {"params": [one for name, one in matrices.items() if name not in in_blocks], "weight_decay": decay, "scale": 1},
        {"params": [one for name, one in trained.items() if name not in matrices], "weight_decay": 0.0, "scale": 1},
    ]
    if settings["sgd"]:
        return [torch.optim.SGD(groups)]
    adamw = torch.optim.AdamW(groups, betas=tuple(settings["betas"]), eps=settings["epsilon"])
    if muon is None:
        return [adamw]
    if not hasattr(torch.optim, "Muon"):
        raise DriftlessError("this session trains with Muon, which needs PyTorch 2.9 or later")
    group = {"params": [one for name, one in matrices.items() if name in in_blocks], "scale": muon["rate"]}
    options = {"weight_decay": decay, "momentum": muon["momentum"], "adjust_lr_fn": "match_rms_adamw"}
    return [adamw, torch.optim.Muon([group], **options)]


def _sequences(rows: torch.Tensor) -> list[tuple[torch.Tensor, torch.Tensor]]:
    """The inputs and targets of each sequence in a batch, longest first. A row is one text or several packed ones."""
    sequences = []
    for row in rows.long():
        for part in row.tensor_split((row & _FIRST).nonzero().flatten()):
            targets = part[1:].where(part[1:] >= 0, _IGNORED)
            if len(learned := (targets >= 0).nonzero()):
                length = int(learned[-1]) + 1
                sequences.append((part[:length] & _TOKEN, targets[:length]))
    return sorted(sequences, key=lambda sequence: -len(sequence[0]))


def _passes(sequences: list[tuple[torch.Tensor, torch.Tensor]], tokens: int) -> Iterator[tuple[torch.Tensor, ...]]:
    """Pads at the end, which a causal model's earlier positions cannot see."""
    while sequences:
        count = max(1, tokens // len(sequences[0][0]))
        inputs, targets = zip(*sequences[:count], strict=True)
        yield pad_sequence(list(inputs), batch_first=True), pad_sequence(list(targets), True, _IGNORED)
        sequences = sequences[count:]


def _backward(
    model: Any, sequences: list[tuple[torch.Tensor, torch.Tensor]], device: torch.device, tokens: int, use_bf16: bool
) -> torch.Tensor:
    """Computes the gradient of the mean loss per learned token. Returns that loss, or NaN if there is no such token."""
    learned = sum(int((targets >= 0).sum()) for _, targets in sequences)
    total = torch.zeros((), device=device)
    for inputs, targets in _passes(sequences, tokens):
        with torch.autocast(device.type, torch.bfloat16, enabled=use_bf16):
            logits = model(input_ids=inputs.to(device), use_cache=False).logits
        loss = nn.functional.cross_entropy(logits.float().flatten(0, 1), targets.to(device).flatten(), reduction="sum")
        (loss / learned).backward()
        total += loss.detach()
    return total / learned
