"""Fine-tunes any causal language model of transformers, with the dataset formats and defaults of `driftless new`."""

import argparse
import json
import math
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import torch
from peft import LoraConfig, get_peft_model

from driftless import _adapters, _companions, _saving
from driftless._errors import DriftlessError
from driftless._memory import Budget
from driftless._opening import script_folder
from driftless._passes import IGNORED, Sequences
from driftless._peer import Peer
from driftless._pretrained import OWN_SCRIPT, Pretrained, freeze_other_modalities
from driftless._program import error_in, flags, program
from driftless._steps import Settings, Steps, adamw

_UNLEARNED = 1 << 31
# The context grows beyond this only for long conversations.
_USUAL_CONTEXT = 2048
# The most sequences that the validation loss is measured on.
_VALIDATED = 64
# The tokens with which a model is checked for being causal.
_PROBED = 16


class Dataset(NamedTuple):
    """Sequences of tokens, of which those that are not learned are negative."""

    training: Any
    validation: list[torch.Tensor]
    has_answers: bool
    # The token with which the chat template ends an answer.
    end_token: int | None
    # The value of --validation that gives this split, unless the dataset has one of its own.
    held_out: str | None
    # The most tokens of a sequence.
    context: int


def _as_flag(held_out: dict[str, float] | None) -> str:
    """The value of --validation for the manifest's extension."""
    return str(next(iter(held_out.values()))) if held_out else "last"


def _samples(
    arguments: argparse.Namespace, base: Pretrained, context: int, validation: str | None
) -> Iterator[dict[str, Any]]:
    """The samples as the program reads and tokenizes them. Its notes go to the terminal."""
    with (
        tempfile.TemporaryDirectory() as folder,
        tempfile.TemporaryFile("w+", encoding="utf-8", errors="replace") as notes,
    ):
        base.tokenizer.save_pretrained(folder)
        base.config.save_pretrained(folder)
        # The tokens do not depend on how the weights are stored.
        config = Path(folder, "config.json")
        _companions.write(config, _companions.read(config) | {"quantization_config": None})
        if not any(Path(folder, name).exists() for name in ("tokenizer.json", "merges.txt")):
            raise DriftlessError(f"transformers cannot save this model's tokenizer as a tokenizer.json. {OWN_SCRIPT}")
        options = {"dir": arguments.dir, "from": folder, "context": context, "column": arguments.column}
        options |= {"data": arguments.data, "validation": validation}
        command = [program(), "--json", "preview", "--tokens", *flags(options)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=notes) as preview:
            yield from (event for event in map(json.loads, preview.stdout or []) if event.get("event") == "tokens")
        notes.seek(0)
        if preview.returncode != 0:
            raise DriftlessError(error_in(notes.read()) or "the dataset could not be read")
        print(notes.read(), end="", flush=True)


def _dataset(samples: Iterator[dict[str, Any]], least: int, most: int) -> Dataset:
    """Its context holds the longest conversation, within these bounds."""
    answers: list[list[torch.Tensor]] = [[], []]
    documents: list[list[torch.Tensor]] = [[], []]
    end_token = held_out = None
    for sample in samples:
        end_token = sample.get("end_token")
        held_out = None if sample["has_own_split"] else _as_flag(sample["held_out"])
        # The flag of a token that is not learned becomes its sign.
        tokens = torch.tensor(sample["tokens"]).to(torch.int32)
        (documents if sample["is_document"] else answers)[sample["is_validation"]].append(tokens)
    splits, context = [], min(most, max([least, *map(len, answers[0])]))
    for whole, joined in zip(answers, documents, strict=True):
        windows = torch.cat(joined).split(context) if joined else ()
        splits.append([one for one in (*(one[:context] for one in whole), *windows) if (one[1:] >= 0).any()])
    training, validation = splits
    if not validation and held_out in (None, "last"):
        kept = len(training) - len(training) // 10
        training, validation = training[:kept], training[kept:]
    if not training:
        raise DriftlessError(f"the dataset has nothing to learn within {context} tokens; check it, or raise --context")
    return Dataset(training, validation, bool(answers[0]), end_token, held_out, context)


def read_dataset(arguments: argparse.Namespace, base: Pretrained, validation: str | None, spare: float = 0) -> Dataset:
    """Without --context, one sequence may take half of the `spare` memory."""
    positions = getattr(base.config.get_text_config(), "max_position_embeddings", None) or _USUAL_CONTEXT
    least, (layers, width, hidden) = arguments.context or min(positions, _USUAL_CONTEXT), base.sizes
    # With recomputation, a token takes the input of each block and the activations of one, in 16 bits.
    fitting = spare / 2 / max(1, 2 * (layers * width + 8 * hidden))
    most = arguments.context or int(max(least, min(positions, fitting)))
    return _dataset(_samples(arguments, base, most, validation), least, most)


def _batch(samples: list[torch.Tensor]) -> Sequences:
    return [(one[:-1].long() % _UNLEARNED, one[1:].long().masked_fill(one[1:] < 0, IGNORED)) for one in samples]


def _rate(progress: float) -> float:
    """A warm-up over a twentieth of the session, then a cosine to a tenth."""
    if progress < 0.05:
        return max(progress, 0.005) / 0.05
    return 0.55 + 0.45 * math.cos(math.pi * (progress - 0.05) / 0.95)


def _memory_limit(arguments: argparse.Namespace) -> int | None:
    """That of `driftless set --memory`. If the data folder is unusable, the node will say so."""
    done = subprocess.run([program(), "--json", "set", *flags({"dir": arguments.dir})], capture_output=True)
    return json.loads(done.stdout)["usage"]["memory"]["limit"] if done.returncode == 0 else None


def weight_bytes(arguments: argparse.Namespace, base: Pretrained, is_narrow: bool) -> float:
    """The memory of the model's weights, in their own type if `is_narrow`, and otherwise in float32."""
    outline = base.outline()
    sizes = {id(one): float(one.nbytes if is_narrow else 4 * one.numel()) for one in outline.parameters()}
    if arguments.base_bits:
        layers = (one for one in outline.get_decoder().modules() if isinstance(one, _adapters.LINEAR))
        sizes |= {id(one.weight): one.weight.numel() * arguments.base_bits / 8 for one in layers}
    return sum(sizes.values())


def check_memory(arguments: argparse.Namespace, base: Pretrained, device: torch.device) -> float:
    """Compares the weights alone with the budget, before they are read. Returns the bytes that they leave."""
    if hasattr(base.config, "quantization_config"):
        return 0
    weights = weight_bytes(arguments, base, is_narrow=bool(arguments.lora) and device.type != "cpu")
    budget = Budget(device, {"limit": _memory_limit(arguments)})
    try:
        budget.require(budget.held() + weights)
    except DriftlessError as error:
        if arguments.base_bits == 4:
            raise
        raise DriftlessError(f"{error}. A session with --lora --base-bits 4 needs the least") from error
    # Without LoRA, each weight also has a gradient and two moments.
    return budget.target - budget.held() - weights * (1 if arguments.lora else 4)


class Trainer:
    """The model as a session trains it."""

    def __init__(self, arguments: argparse.Namespace, settings: Settings, base: Pretrained, data: Dataset) -> None:
        self._arguments, self._base, self.data, self._device = arguments, base, data, settings.device
        # Frozen weights may keep their precision, which is slow on most CPUs.
        is_narrow = arguments.lora and self._device.type != "cpu"
        self.model = base.load("auto" if is_narrow or arguments.base_bits else torch.float32)
        if base.is_multimodal:
            freeze_other_modalities(self.model)
        if arguments.lora:
            self._add_adapters(base)
        if arguments.base_bits:
            _adapters.quantize(self.model, arguments.base_bits, self._device)
            self.model = self.model if is_narrow else self.model.float()
        self._steps = Steps(self.model.to(self._device), settings)
        self.peak_rate = arguments.learning_rate or (2e-4 if arguments.lora else 5e-5)
        trained = [tensor for tensor in self.model.parameters() if tensor.requires_grad]
        self.optimizer = adamw(trained, self._device, lr=self.peak_rate, weight_decay=0.01)

    def _add_adapters(self, base: Pretrained) -> None:
        rank, choices = self._arguments.lora, dict[str, Any]()
        if layers := _adapters.unadapted_layers(self.model):
            choices["exclude_modules"] = layers
        if rows := _adapters.untrained_rows(self.model, base.tokenizer, self.data.end_token):
            choices["trainable_token_indices"] = rows
            tokens = base.tokenizer.convert_ids_to_tokens(next(iter(rows.values())))
            print(f"the model has not learned its chat template, so the rows of {tokens} are trained too")
        config = LoraConfig(r=rank, lora_alpha=2 * rank, target_modules="all-linear", **choices)
        # With a task type, AutoPeftModel would load only the language model of a multimodal one.
        config.task_type = None if base.is_multimodal else "CAUSAL_LM"
        try:
            self.model = get_peft_model(self.model, config)
        except ValueError as error:
            raise DriftlessError(f"PEFT cannot adapt {base.name}, so try it without --lora: {error}") from error

    @torch.no_grad()
    def validation_loss(self) -> tuple[float, int] | None:
        """The loss and its number of sequences, unless there is nothing to measure it on."""
        self.model.eval()
        total, count, samples = 0.0, 0, self.data.validation[:_VALIDATED]
        for inputs, targets in _batch(samples):
            total += self._steps.loss(inputs[None], targets[None]).item()
            count += int((targets >= 0).sum())
        return (total / count, len(samples)) if count else None

    def check(self) -> None:
        """Prints the validation loss, and refuses a model that cannot learn to continue a text."""
        try:
            if measured := self.validation_loss():
                print(f"validation loss before: {measured[0]:.4f}", flush=True)
            if self._steps.sees_later_tokens(self.data.training[0][:_PROBED].long() % _UNLEARNED):
                reason = "this model sees the tokens that it should predict, so training it would be meaningless"
                raise DriftlessError(f"{reason}. {OWN_SCRIPT}")
        except (AttributeError, NotImplementedError, TypeError, ValueError) as error:
            raise DriftlessError(f"this model cannot run on text alone ({error}). {OWN_SCRIPT}") from error

    def prepare(self, peer: Peer) -> None:
        """Adopts the session's validation set, and stores what an export needs."""
        arguments, base, data, description = self._arguments, self._base, self.data, peer._member.description
        # A joiner learns only now what the session holds out. A site's own choice concerns no other.
        is_own_choice = arguments.validation and description and description["samples"] is None
        if description and not is_own_choice and data.held_out not in (None, _as_flag(description.get("validation"))):
            print("the session has another validation set, so the dataset is read again")
            data = self.data = read_dataset(arguments, base, _as_flag(description.get("validation")))
        if data.has_answers and data.end_token is not None and any(data.end_token in one for one in data.training):
            _saving.stop_at(data.end_token, self.model, base.tokenizer)
        _saving.prepare_exports(self.model, base, script_folder(peer._member.node))

    def train(self, peer: Peer) -> None:
        self.model.train()
        if description := peer._member.description:
            budget, longest = Budget(self._device, description.get("memory")), max(map(len, self.data.training))
            self._steps.prepare(description, budget, [self.optimizer], longest - 1)
            peer._member.obeys_limits = True
        for batch in peer.batches(self.data.training, collate_fn=_batch):
            self.optimizer.param_groups[0]["lr"] = self.peak_rate * _rate(peer.progress)
            peer.step(self._steps.take(batch, [self.optimizer], clip=1.0))
