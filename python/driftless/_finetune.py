"""Fine-tunes any causal language model of transformers, with the dataset formats and defaults of `driftless new`."""

import argparse
import json
import math
import os
import subprocess
import tempfile
from collections.abc import Iterator
from typing import Any, NamedTuple

import torch
from peft import LoraConfig, get_peft_model
from transformers import AutoModelForCausalLM, AutoTokenizer

from driftless._errors import DriftlessError
from driftless._peer import create, join
from driftless._program import error_in, flags, program
from driftless._steps import IGNORED, Sequences, Settings, Steps, adamw

_UNLEARNED = 1 << 31
_LONGEST_CONTEXT = 2048
# The most sequences that the validation loss is measured on.
_VALIDATED = 64


class _Dataset(NamedTuple):
    """Sequences of tokens, of which those that are not learned are negative."""

    training: Any
    validation: list[torch.Tensor]
    has_answers: bool


def _samples(arguments: argparse.Namespace, tokenizer: Any, config: Any, context: int) -> Iterator[dict[str, Any]]:
    """The samples as the program reads and tokenizes them. Its notes go to the terminal."""
    with (
        tempfile.TemporaryDirectory() as folder,
        tempfile.TemporaryFile("w+", encoding="utf-8", errors="replace") as notes,
    ):
        tokenizer.save_pretrained(folder)
        config.save_pretrained(folder)
        options = {"dir": arguments.dir, "from": folder, "context": context, "column": arguments.column}
        command = [program(), "--json", "preview", "--tokens", *flags({**options, "data": arguments.data})]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=notes) as preview:
            yield from (event for event in map(json.loads, preview.stdout or []) if event.get("event") == "tokens")
        notes.seek(0)
        if preview.returncode != 0:
            raise DriftlessError(error_in(notes.read()) or "the dataset could not be read")
        print(notes.read(), end="", flush=True)


def _dataset(samples: Iterator[dict[str, Any]], context: int) -> _Dataset:
    answers: list[list[torch.Tensor]] = [[], []]
    documents: list[list[torch.Tensor]] = [[], []]
    for sample in samples:
        # The flag of a token that is not learned becomes its sign.
        tokens = torch.tensor(sample["tokens"]).to(torch.int32)
        (documents if sample["is_document"] else answers)[sample["is_validation"]].append(tokens)
    splits = []
    for whole, joined in zip(answers, documents, strict=True):
        windows = torch.cat(joined).split(context) if joined else ()
        splits.append([one for one in (*(one[:context] for one in whole), *windows) if (one[1:] >= 0).any()])
    training, validation = splits
    if not validation:
        kept = len(training) - len(training) // 10
        training, validation = training[:kept], training[kept:]
    return _Dataset(training, validation, bool(answers[0]))


def _batch(samples: list[torch.Tensor]) -> Sequences:
    return [(one[:-1].long() % _UNLEARNED, one[1:].long().masked_fill(one[1:] < 0, IGNORED)) for one in samples]


@torch.no_grad()
def _validate(model: Any, steps: Steps, samples: list[torch.Tensor], when: str) -> None:
    model.eval()
    total, count = 0.0, 0
    for inputs, targets in _batch(samples[:_VALIDATED]):
        logits = steps.logits(inputs[None])[0]
        total += torch.nn.functional.cross_entropy(logits, targets.to(logits.device), reduction="sum").item()
        count += int((targets >= 0).sum())
    if count:
        print(f"validation loss {when}: {total / count:.4f}", flush=True)
    model.train()


def _rate(progress: float) -> float:
    """A warm-up over a twentieth of the session, then a cosine to a tenth."""
    if progress < 0.05:
        return max(progress, 0.005) / 0.05
    return 0.55 + 0.45 * math.cos(math.pi * (progress - 0.05) / 0.95)


def _load(arguments: argparse.Namespace, device: torch.device) -> tuple[Any, Any]:
    name, revision = arguments.model, None
    if "@" in name and not os.path.exists(name):
        name, _, revision = name.partition("@")
    # Frozen weights may keep their precision, which is slow on most CPUs.
    dtype = "auto" if arguments.lora and device.type != "cpu" else torch.float32
    try:
        model: Any = AutoModelForCausalLM.from_pretrained(name, revision=revision, dtype=dtype)
        return model.to(device), AutoTokenizer.from_pretrained(name, revision=revision)
    except (OSError, ValueError) as error:
        raise DriftlessError(f"transformers cannot load {name} as a causal language model: {error}") from error


def run(arguments: argparse.Namespace, settings: Settings, options: dict[str, Any]) -> None:
    """Trains until the session ends, and saves the model. `options` are further ones of `create` or `join`."""
    out = arguments.out or f"{arguments.name or 'finetuned'}-model"
    if os.path.exists(out) and not arguments.out:
        raise DriftlessError(f"{out} exists; name it with --out to replace its model, or name another folder")
    model, tokenizer = _load(arguments, settings.device)
    positions = getattr(model.config.get_text_config(), "max_position_embeddings", None) or _LONGEST_CONTEXT
    context = arguments.context or min(positions, _LONGEST_CONTEXT)
    data = _dataset(_samples(arguments, tokenizer, model.config, context), context)
    if rank := arguments.lora:
        model = get_peft_model(model, LoraConfig(r=rank, lora_alpha=2 * rank, target_modules="all-linear"))
    steps = Steps(model, settings)
    _validate(model, steps, data.validation, "before")
    trained = [tensor for tensor in model.parameters() if tensor.requires_grad]
    peak = arguments.learning_rate or (2e-4 if rank else 5e-5)
    optimizer = adamw(trained, settings.device, lr=peak, weight_decay=0.01)
    options = {**options, "dir": arguments.dir}
    if arguments.join:
        peer = join(arguments.join, model, optimizer, **options)
    else:
        options |= {"epochs": arguments.epochs or (3 if data.has_answers else 1), "batch_size": arguments.batch}
        peer = create(arguments.name, model, optimizer, dataset_size=len(data.training), **options)
    with peer:
        if not arguments.join:
            print(f"invitation: {peer.invitation}", flush=True)
        for batch in peer.batches(data.training, collate_fn=_batch):
            optimizer.param_groups[0]["lr"] = peak * _rate(peer.progress)
            peer.step(steps.take(batch, [optimizer], clip=1.0))
    if not peer.is_complete:
        print("the session has stopped on this peer; the same command resumes")
        return
    _validate(model, steps, data.validation, "after")
    (model.merge_and_unload() if rank else model).save_pretrained(out)
    tokenizer.save_pretrained(out)
    print(f"the session is complete with digest {peer.digest}, and its model is in {out}")
