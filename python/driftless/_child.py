"""The commands that the `driftless` program runs in this package. Their last line is a result in JSON.

The program has already downloaded what they read.
"""

import argparse
import json
from pathlib import Path
from typing import Any

import torch
from peft import PeftModel
from safetensors import safe_open
from safetensors.torch import load_file, save_file

from driftless import _adapters, _finetune, _language, _saving
from driftless._connection import Connection
from driftless._device import choose_device, named_gpu
from driftless._finetune import Dataset, Trainer
from driftless._group import Group
from driftless._member import Member
from driftless._memory import Budget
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


def _settings(arguments: argparse.Namespace) -> Settings:
    device = choose_device(named_gpu(arguments.gpu) if arguments.gpu else arguments.device)
    # This caps the allocator until the node states its budget.
    Budget(device)
    return Settings(device, arguments.tokens_per_pass, arguments.precision, arguments.compile)


def describe(arguments: argparse.Namespace) -> dict[str, Any]:
    """Writes the initial parameters and the shared samples of a new session to the folder `out`."""
    settings, base = _settings(arguments), Pretrained(arguments.model, arguments.trust_remote_code)
    spare = _finetune.check_memory(arguments, base, settings.device)
    data = _finetune.read_dataset(arguments, base, arguments.validation, spare)
    trainer = Trainer(arguments, settings, base, data)
    trainer.check()
    parameters = Parameters.of(trainer.model, [trainer.optimizer], (), ())
    parameters.initial(False, arguments.private, True, True)(Path(arguments.out, "tensors.safetensors"))
    if not arguments.private:
        _write_samples(data, Path(arguments.out, "samples.safetensors"))
    return {
        "samples": len(data.training),
        "has_answers": data.has_answers,
        "held_out": data.held_out,
        "context": data.context,
        "learning_rate": trainer.peak_rate,
        "frozen_bytes": int(_finetune.weight_bytes(arguments, base, is_narrow=True)) if arguments.lora else 0,
        "trained": sum(one.numel() for one in parameters.trained.values()),
        **base.sizes._asdict(),
    }


def train(arguments: argparse.Namespace) -> None:
    """Trains a session of the node that has started this process, until that closes it."""
    settings, node = _settings(arguments), ParentNode(arguments.dir, arguments.session)

    def attach() -> tuple[ParentNode, Connection | None]:
        return node, node.connect()

    if arguments.model is None:
        _language.train_to_end(Member(Group(), attach), settings)
        return
    base = Pretrained(arguments.model, arguments.trust_remote_code)
    _finetune.check_memory(arguments, base, settings.device)
    if arguments.samples:
        data = _read_samples(arguments.samples, arguments.context)
    else:
        data = _finetune.read_dataset(arguments, base, arguments.validation)
    trainer = Trainer(arguments, settings, base, data)
    parameters = Parameters.of(trainer.model, [trainer.optimizer], (), ())
    with Peer(Group(), parameters, [trainer.optimizer], attach) as peer:
        trainer.prepare(peer)
        trainer.train(peer)
        if peer.is_complete and (measured := trainer.validation_loss()):
            with peer.validate() as report:
                report(measured[0], samples=measured[1])


def merge(arguments: argparse.Namespace) -> None:
    """Writes the weights and the configuration of a model, with its `trained` tensors, to the folder `out`."""
    base, whole = (
        Pretrained(arguments.model, arguments.trust_remote_code),
        Path(arguments.trained, "trained.safetensors"),
    )
    if whole.exists():
        model = base.load(torch.float32)
        model.load_state_dict(load_file(whole), strict=False)
    else:
        model = PeftModel.from_pretrained(base.load("auto"), arguments.trained, torch_device="cpu")
        if arguments.base_bits:
            _adapters.quantize(model, arguments.base_bits, torch.device("cpu"))
        model = _adapters.merged(model)
    if arguments.dtype:
        model.config.dtype = _DTYPES[arguments.dtype]
        model.to(model.config.dtype)
    # The session's own generation settings are there already.
    path = Path(arguments.out, "generation_config.json")
    settings = path.read_bytes()
    _saving.write_model(model, base, Path(arguments.out))
    path.write_bytes(settings)
