"""The commands that the `driftless` program runs in this package. Their last line is a result in JSON.

They load no code from a model's folder, and the program has already downloaded what they read.
"""

import argparse
import json
from pathlib import Path
from typing import Any

import torch
from peft import PeftModel
from safetensors import safe_open
from safetensors.torch import save_file

from driftless import _adapters, _finetune, _language, _saving
from driftless._connection import Connection
from driftless._finetune import Dataset, Trainer
from driftless._group import Group
from driftless._member import Member
from driftless._node import ParentNode
from driftless._parameters import Parameters
from driftless._peer import Peer
from driftless._pretrained import Pretrained
from driftless._steps import Settings

_SPLITS = ("training", "validation")
_DTYPES = {"f32": torch.float32, "f16": torch.float16, "bf16": torch.bfloat16}


def _write_samples(data: Dataset, path: Path) -> None:
    tensors = {}
    for name in _SPLITS:
        samples = getattr(data, name)
        tensors[name] = torch.cat([torch.empty(0, dtype=torch.int32), *samples])
        tensors[f"{name}_lengths"] = torch.tensor([len(one) for one in samples], dtype=torch.int32)
    save_file(tensors, path, metadata={"answers": json.dumps([data.has_answers, data.end_token])})


def _read_samples(path: str, context: int) -> Dataset:
    with safe_open(path, framework="pt") as file:
        training, validation = (
            list(file.get_tensor(name).split(file.get_tensor(f"{name}_lengths").tolist())) for name in _SPLITS
        )
        has_answers, end_token = json.loads(file.metadata()["answers"])
    return Dataset(training, validation, has_answers, end_token, None, context)


def describe(arguments: argparse.Namespace, settings: Settings) -> dict[str, Any]:
    """Writes the initial parameters and the shared samples of a new session to the folder `out`."""
    base = Pretrained(arguments.model, runs_code=False)
    _finetune.check_memory(arguments, base, settings.device)
    data = _finetune.read_dataset(arguments, base, arguments.validation)
    trainer = Trainer(arguments, settings, base, data, is_whole=True)
    trainer.validate("before")
    parameters = Parameters.of(trainer.model, [trainer.optimizer], (), ())
    fingerprint = None if arguments.private else _finetune.samples_fingerprint(arguments, base, data)
    parameters.initial(False, arguments.private, True, True, fingerprint)(Path(arguments.out, "tensors.safetensors"))
    if not arguments.private:
        _write_samples(data, Path(arguments.out, "samples.safetensors"))
    config, trained = base.config.get_text_config(), sum(one.numel() for one in parameters.trained.values())
    width = getattr(config, "hidden_size", 0)
    hidden = getattr(config, "intermediate_size", None)
    return {
        "samples": len(data.training),
        "has_answers": data.has_answers,
        "held_out": data.held_out,
        "context": data.context,
        "learning_rate": trainer.peak_rate,
        "frozen_bytes": int(_finetune.weight_bytes(arguments, base, is_narrow=True)) if arguments.lora else 0,
        "trained": trained,
        "layers": getattr(config, "num_hidden_layers", 0),
        "width": width,
        "hidden": hidden if isinstance(hidden, int) else 4 * width,
    }


def train(arguments: argparse.Namespace, settings: Settings) -> None:
    """Trains a session of the node that has started this process, until that closes it."""
    node = ParentNode(arguments.dir, arguments.session)

    def attach() -> tuple[ParentNode, Connection | None]:
        return node, node.connect()

    if arguments.model is None:
        _language.train_to_end(Member(Group(), attach), settings)
        return
    base = Pretrained(arguments.model, runs_code=False)
    _finetune.check_memory(arguments, base, settings.device)
    if arguments.samples:
        data = _read_samples(arguments.samples, arguments.context)
    else:
        data = _finetune.read_dataset(arguments, base, arguments.validation)
    trainer = Trainer(arguments, settings, base, data, is_whole=True)
    parameters = Parameters.of(trainer.model, [trainer.optimizer], (), ())
    with Peer(Group(), parameters, [trainer.optimizer], attach) as peer:
        trainer.prepare(peer)
        trainer.train(peer)
        if peer.is_complete and (measured := trainer.validation_loss()):
            with peer.validate() as report:
                report(measured[0], samples=measured[1])


def merge(arguments: argparse.Namespace) -> None:
    """Writes the weights and the configuration of a model with its adapter to the folder `out`."""
    base = Pretrained(arguments.model, runs_code=False)
    model = _adapters.merged(PeftModel.from_pretrained(base.load("auto"), arguments.adapter, torch_device="cpu"))
    if arguments.dtype:
        model.config.dtype = _DTYPES[arguments.dtype]
        model.to(model.config.dtype)
    # The session's own generation settings are there already.
    path = Path(arguments.out, "generation_config.json")
    settings = path.read_bytes()
    _saving.write_model(model, base, Path(arguments.out))
    path.write_bytes(settings)
