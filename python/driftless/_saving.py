"""Writes a fine-tuned model, and the files that `driftless export` adds to it."""

import copy
import re
import shutil
import tempfile
from pathlib import Path
from typing import Any

import torch
from peft import PeftModel, get_peft_model_state_dict
from safetensors import safe_open

from driftless import _companions
from driftless._companions import LICENCES, OF_PROCESSOR, OF_TOKENIZER
from driftless._pretrained import Pretrained, stop_tokens

_INDEX = "model.safetensors.index.json"


def stop_at(token: int, model: Any, tokenizer: Any) -> None:
    """Makes generation stop at `token` too. The configuration keeps its EOS, with which some models compute."""
    stops = list(dict.fromkeys([token, *stop_tokens(model)]))
    model.generation_config.eos_token_id = stops if stops[1:] else token
    model.generation_config._from_model_config = False
    # A template that refers to the tokenizer's EOS must keep rendering the same text.
    if "eos_token" not in str(tokenizer.chat_template):
        tokenizer.eos_token = tokenizer.convert_ids_to_tokens(token)


def prepare_exports(model: Any, base: Pretrained, folder: Path) -> None:
    """Writes the files that `node/src/cli/commands/export/finetuned.rs` reads to the session's `folder`."""
    with tempfile.TemporaryDirectory(dir=folder) as scratch:
        staging = Path(scratch, "companions")
        _write_companions(model, base, staging)
        if isinstance(model, PeftModel):
            ours = {one.data_ptr(): name for name, one in model.named_parameters() if one.requires_grad}
            tensors = get_peft_model_state_dict(model, save_embedding_layers=False)
            _companions.write(
                folder / "adapter_names.json", {key: ours[one.data_ptr()] for key, one in tensors.items()}
            )
            config = copy.copy(model.active_peft_config)
            config.inference_mode, config.revision = True, None
            config.auto_mapping = {
                "base_model_class": type(model.model).__name__,
                "parent_library": model.model.__module__,
            }
            config.save_pretrained(str(folder))
        _companions.remove_local_paths(staging)
        shutil.rmtree(folder / staging.name, ignore_errors=True)
        staging.rename(folder / staging.name)


def write_model(model: Any, base: Pretrained, folder: Path) -> None:
    # save_pretrained refuses generation settings that loading accepts, such as a temperature without sampling.
    settings, model.generation_config = model.generation_config, type(model.generation_config)()
    model.save_pretrained(folder, state_dict=_unloaded_tensors(model, base) | model.state_dict())
    model.generation_config = settings
    _companions.remove_local_paths(folder)


def _unloaded_tensors(model: Any, base: Pretrained) -> dict[str, torch.Tensor]:
    """The base's tensors that transformers skips and other programs need, as for multi-token prediction."""
    patterns, tensors = model._keys_to_ignore_on_load_unexpected, dict[str, torch.Tensor]()
    if not patterns or hasattr(base.config, "quantization_config"):
        return {}
    files = {path.name for path in base.folder.glob("model.safetensors")}
    if not files and (base.folder / _INDEX).exists():
        files = set(_companions.read(base.folder / _INDEX)["weight_map"].values())
    loaded = list(model.state_dict())
    for name in files:
        with safe_open(base.folder / name, framework="pt") as file:
            keys = file.keys()
            # Patterns may be loose enough to match loaded tensors too, whose names may have gained a prefix.
            skipped = [key for key in keys if any(re.search(pattern, key) for pattern in patterns)]
            tensors |= {key: file.get_tensor(key) for key in skipped if not any(one.endswith(key) for one in loaded)}
    return tensors


def _write_companions(model: Any, base: Pretrained, folder: Path) -> None:
    tokenizer = base.tokenizer
    patterns = [*OF_TOKENIZER, *tokenizer.vocab_files_names.values(), *LICENCES]
    # The base's own files replace these, since transformers omits fields that Ollama and llama.cpp read.
    tokenizer.save_pretrained(folder)
    _companions.copy(base.folder, folder, patterns + OF_PROCESSOR)
    settings = folder / "tokenizer_config.json"
    if template := tokenizer.chat_template:
        if isinstance(template, dict):
            template = [{"name": name, "template": text} for name, text in template.items()]
        _companions.write(settings, _companions.read(settings) | {"chat_template": template})
    for path in filter(Path.exists, [settings, folder / "special_tokens_map.json"]):
        fields = _companions.read(path)
        eos = fields.get("eos_token", None if path == settings else tokenizer.eos_token)
        if tokenizer.eos_token and (eos["content"] if isinstance(eos, dict) else eos) != tokenizer.eos_token:
            _companions.write(path, fields | {"eos_token": tokenizer.eos_token})
    model.generation_config.to_json_file(folder / "generation_config.json")
