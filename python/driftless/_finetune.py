"""Fine-tunes any causal language model of transformers, with the dataset formats and defaults of `driftless new`."""

import argparse
import contextlib
import gc
import hashlib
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
from driftless._errors import DriftlessError, logger
from driftless._memory import Budget
from driftless._opening import has_built_in_model, options_of, script_folder
from driftless._parameters import dataset_fingerprint, fingerprint
from driftless._passes import IGNORED, Sequences
from driftless._peer import Peer, create, join
from driftless._pretrained import OWN_SCRIPT, Pretrained, freeze_other_modalities
from driftless._program import error_in, flags, program
from driftless._steps import Settings, Steps, adamw

_UNLEARNED = 1 << 31
_LONGEST_CONTEXT = 2048
# The most sequences that the validation loss is measured on.
_VALIDATED = 64
# The tokens with which a model is checked for being causal.
_PROBED = 16
_MISMATCH = "this model is not the session's"
# With this call, a chat template such as Llama 3.2's writes today's date into each prompt.
_DATE_CALL = "strftime_now("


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
    arguments: argparse.Namespace, base: Pretrained, context: int, validation: str | None, is_dated: bool = True
) -> Iterator[dict[str, Any]]:
    """The samples as the program reads and tokenizes them. Its notes go to the terminal.

    Unless the reading `is_dated`, it prints nothing, and a template gets a date's format in place of the date.
    """
    with (
        tempfile.TemporaryDirectory() as folder,
        tempfile.TemporaryFile("w+", encoding="utf-8", errors="replace") as notes,
    ):
        base.tokenizer.save_pretrained(folder)
        base.config.save_pretrained(folder)
        # The tokens do not depend on how the weights are stored.
        config = Path(folder, "config.json")
        _companions.write(config, _companions.read(config) | {"quantization_config": None})
        for path in () if is_dated else Path(folder).rglob("*.jinja"):
            path.write_bytes(path.read_bytes().replace(_DATE_CALL.encode(), b"("))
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
        if is_dated:
            print(notes.read(), end="", flush=True)


def _dataset(samples: Iterator[dict[str, Any]], context: int) -> Dataset:
    answers: list[list[torch.Tensor]] = [[], []]
    documents: list[list[torch.Tensor]] = [[], []]
    end_token = held_out = None
    for sample in samples:
        end_token = sample.get("end_token")
        held_out = None if sample["has_own_split"] else _as_flag(sample["held_out"])
        # The flag of a token that is not learned becomes its sign.
        tokens = torch.tensor(sample["tokens"]).to(torch.int32)
        (documents if sample["is_document"] else answers)[sample["is_validation"]].append(tokens)
    splits = []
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


def read_dataset(arguments: argparse.Namespace, base: Pretrained, validation: str | None) -> Dataset:
    positions = getattr(base.config.get_text_config(), "max_position_embeddings", None) or _LONGEST_CONTEXT
    context = arguments.context or min(positions, _LONGEST_CONTEXT)
    return _dataset(_samples(arguments, base, context, validation), context)


def samples_fingerprint(arguments: argparse.Namespace, base: Pretrained, data: Dataset) -> str:
    """A hash of the training samples in their order, which is the same on every day."""
    if data.has_answers and _DATE_CALL in str(base.tokenizer.chat_template):
        validation = data.held_out or arguments.validation
        data = _dataset(_samples(arguments, base, data.context, validation, is_dated=False), data.context)
    return hashlib.sha256("".join(map(fingerprint, data.training)).encode()).hexdigest()


def _check_dataset(arguments: argparse.Namespace, base: Pretrained, data: Dataset, peer: Peer) -> None:
    """Private sessions and those of earlier releases have no fingerprint to compare with."""
    expected = dataset_fingerprint(peer._member.description)
    if expected and expected != samples_fingerprint(arguments, base, data):
        raise DriftlessError(
            "these training samples differ from those that the session was created with. Pass the same --data, in the "
            "same order, with the same --column, --context and tokenizer. For each peer to train on its own data, "
            "create a session with --private"
        )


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


def check_memory(arguments: argparse.Namespace, base: Pretrained, device: torch.device) -> None:
    """Compares the weights alone with the budget, before they are downloaded or read."""
    if hasattr(base.config, "quantization_config"):
        return
    weights = weight_bytes(arguments, base, is_narrow=bool(arguments.lora) and device.type != "cpu")
    budget = Budget(device, {"limit": _memory_limit(arguments)})
    try:
        budget.require(budget.held() + weights)
    except DriftlessError as error:
        if arguments.base_bits == 4:
            raise
        raise DriftlessError(f"{error}. A session with --lora --base-bits 4 needs the least") from error


class Trainer:
    """The model as a session trains it.

    In a session of an earlier release, which is not `is_whole`, that is what AutoModelForCausalLM loads, with adapters
    on all its linear layers and nothing else.
    """

    def __init__(
        self, arguments: argparse.Namespace, settings: Settings, base: Pretrained, data: Dataset, is_whole: bool
    ) -> None:
        self._arguments, self._base, self.data, self._device = arguments, base, data, settings.device
        # Frozen weights may keep their precision, which is slow on most CPUs.
        is_narrow = arguments.lora and self._device.type != "cpu"
        self.model = base.load("auto" if is_narrow or arguments.base_bits else torch.float32, is_whole)
        self.differs_from_earlier = is_whole and base.is_multimodal
        if self.differs_from_earlier:
            freeze_other_modalities(self.model)
        if arguments.lora:
            self._add_adapters(base, is_whole)
        if arguments.base_bits:
            _adapters.quantize(self.model, arguments.base_bits, self._device)
            self.model = self.model if is_narrow else self.model.float()
        self._steps = Steps(self.model.to(self._device), settings)
        self.peak_rate = arguments.learning_rate or (2e-4 if arguments.lora else 5e-5)
        trained = [tensor for tensor in self.model.parameters() if tensor.requires_grad]
        self.optimizer = adamw(trained, self._device, lr=self.peak_rate, weight_decay=0.01)

    def _add_adapters(self, base: Pretrained, is_whole: bool) -> None:
        rank, choices = self._arguments.lora, dict[str, Any]()
        if is_whole and (layers := _adapters.unadapted_layers(self.model)):
            choices["exclude_modules"] = layers
        if is_whole and (rows := _adapters.untrained_rows(self.model, base.tokenizer, self.data.end_token)):
            choices["trainable_token_indices"] = rows
            tokens = base.tokenizer.convert_ids_to_tokens(next(iter(rows.values())))
            print(f"the model has not learned its chat template, so the rows of {tokens} are trained too")
        self.differs_from_earlier |= bool(choices)
        config = LoraConfig(r=rank, lora_alpha=2 * rank, target_modules="all-linear", **choices)
        # With a task type, AutoPeftModel would load only the language model of a multimodal one.
        config.task_type = None if base.is_multimodal else "CAUSAL_LM"
        try:
            self.model = get_peft_model(self.model, config, revision=base.revision)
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

    def validate(self, when: str) -> None:
        try:
            if measured := self.validation_loss():
                print(f"validation loss {when}: {measured[0]:.4f}", flush=True)
            if self._steps.sees_later_tokens(self.data.training[0][:_PROBED].long() % _UNLEARNED):
                reason = "this model sees the tokens that it should predict, so training it would be meaningless"
                raise DriftlessError(f"{reason}. {OWN_SCRIPT}")
        except (AttributeError, NotImplementedError, TypeError, ValueError) as error:
            raise DriftlessError(f"this model cannot run on text alone ({error}). {OWN_SCRIPT}") from error

    def open(self, options: dict[str, Any]) -> Peer:
        arguments, data, options = self._arguments, self.data, {**options, "dir": self._arguments.dir}
        if arguments.join:
            return join(arguments.join, self.model, self.optimizer, script=not options.get("follow"), **options)
        options |= {"epochs": arguments.epochs or (3 if data.has_answers else 1), "batch_size": arguments.batch}
        options["validation"] = None if data.held_out == "last" else arguments.validation or data.held_out
        if not options.get("private"):
            options["_dataset_fingerprint"] = samples_fingerprint(arguments, self._base, data)
        return create(arguments.name, self.model, self.optimizer, dataset_size=len(data.training), **options)

    def prepare(self, peer: Peer) -> None:
        """Adopts the session's validation set, and stores what an export needs."""
        arguments, base, data, description = self._arguments, self._base, self.data, peer._member.description
        # A joiner learns only now what the session holds out. A site's own choice concerns no other.
        is_own_choice = arguments.validation and description and description["samples"] is None
        if description and not is_own_choice and data.held_out not in (None, _as_flag(description.get("validation"))):
            print("the session has another validation set, so the dataset is read again")
            data = self.data = read_dataset(arguments, base, _as_flag(description.get("validation")))
        if arguments.data:
            _check_dataset(arguments, base, data, peer)
        if not base.is_whole(self.model):
            logger.warning("warning: an earlier release has created this session, so it has only the language model")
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


def _open(
    arguments: argparse.Namespace, settings: Settings, base: Pretrained, data: Dataset, options: dict[str, Any]
) -> tuple[Trainer, Peer]:
    """Only a session's tensors show whether an earlier release has created it, so its model is tried second."""
    trainer = Trainer(arguments, settings, base, data, is_whole=True)
    trainer.validate("before")
    try:
        return trainer, trainer.open(options)
    except DriftlessError as error:
        if not (mismatch := str(error)).startswith(_MISMATCH):
            raise
    if trainer.differs_from_earlier and not arguments.base_bits:
        del trainer
        gc.collect()
        with contextlib.suppress(DriftlessError):
            trainer = Trainer(arguments, settings, base, data, is_whole=False)
            return trainer, trainer.open(options)
    raise DriftlessError(f"{mismatch}\nAll peers need the same --from, --lora and --base-bits")


def _validation(arguments: argparse.Namespace) -> str | None:
    """The value of --validation. Sessions of earlier releases hold out the last tenth."""
    before = None if arguments.join else options_of(arguments.dir, arguments.name)
    is_earlier = before is not None and "validation" not in before
    return arguments.validation or ("last" if is_earlier else None)


def _output_folder(arguments: argparse.Namespace) -> Path:
    out = Path(arguments.out or f"{arguments.name or 'finetuned'}-{'adapter' if arguments.adapters else 'model'}")
    if out.exists() and not arguments.out:
        raise DriftlessError(f"{out} exists; name it with --out to replace its model, or name another folder")
    _saving.check_folder(out, arguments.model)
    return out


def run(arguments: argparse.Namespace, settings: Settings, options: dict[str, Any]) -> None:
    """Trains until the session ends, and saves the result. `options` are further ones of `create` or `join`."""
    if (arguments.adapters or arguments.base_bits) and not arguments.lora:
        raise DriftlessError("--adapters and --base-bits need --lora")
    out = _output_folder(arguments)
    if arguments.join and has_built_in_model(arguments.join, {**options, "dir": arguments.dir}):
        raise DriftlessError("this session needs neither --from nor --data; join it with `driftless join INVITATION`")
    base = Pretrained(arguments.model)
    check_memory(arguments, base, settings.device)
    data = read_dataset(arguments, base, _validation(arguments))
    trainer, peer = _open(arguments, settings, base, data, options)
    with peer:
        trainer.prepare(peer)
        if not arguments.join:
            print(f"invitation: {peer.invitation}", flush=True)
        trainer.train(peer)
    if not peer.is_complete:
        print("the session has stopped on this peer; the same command resumes")
        return
    trainer.validate("after")
    _saving.save(trainer.model, base, out, arguments.adapters)
    result = "adapter" if arguments.adapters else "model"
    print(f"the session is complete with digest {peer.digest}, and its {result} is in {out}")
