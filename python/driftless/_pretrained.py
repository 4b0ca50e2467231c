"""Loads the model that `finetune` starts from, with all its parts."""

import contextlib
import copy
import os
from collections.abc import Iterator
from typing import Any

import torch
import transformers
from transformers import AutoConfig, AutoModelForCausalLM, AutoTokenizer, PreTrainedTokenizerFast

from driftless import _companions
from driftless._errors import DriftlessError

# AutoModelForCausalLM comes last, because it loads only the language model of some. Older versions lack the first.
_LOADERS = ("AutoModelForMultimodalLM", "AutoModelForImageTextToText", "AutoModelForCausalLM")
# The quantized formats that cannot be trained, and that transformers can widen while it loads them.
_WIDENED = {"mxfp4": "Mxfp4Config", "fp8": "FineGrainedFP8Config"}
OWN_SCRIPT = "Train it with a script of your own and DriftlessCallback"


class Pretrained:
    """A model in a folder or on the Hub. Only `load` reads or downloads its weights."""

    def __init__(self, source: str, runs_code: bool | None = None) -> None:
        """By default, transformers asks the user before it runs a model's own code."""
        self.name, _, revision = (source, "", "") if os.path.exists(source) else source.partition("@")
        self.revision, self._trust = revision or None, {} if runs_code is None else {"trust_remote_code": runs_code}
        with self._explained():
            self.config: Any = AutoConfig.from_pretrained(self.name, revision=self.revision, **self._trust)
            self._loader = self._find_loader()
            self.folder = _companions.folder_of(self.name, self.revision)
            self.tokenizer = self._load_tokenizer()

    @contextlib.contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except (ImportError, OSError, ValueError) as error:
            raise DriftlessError(f"transformers cannot load {self.name} as a causal language model: {error}") from error

    def _find_loader(self) -> Any:
        config, loaders = self.config, [getattr(transformers, one) for one in _LOADERS if hasattr(transformers, one)]
        is_masked = type(config) in transformers.MODEL_FOR_MASKED_LM_MAPPING and not getattr(
            config, "is_decoder", False
        )
        has_encoder = is_masked or config.is_encoder_decoder
        fitting = [one for one in loaders if type(config) in one._model_mapping]
        reason = f"{self.name} is a {config.model_type} model, which is not made to continue a text"
        if has_encoder or (not fitting and not hasattr(config, "auto_map")):
            raise DriftlessError(f"{reason}. {OWN_SCRIPT}")
        return fitting[0] if fitting else AutoModelForCausalLM

    def _load_tokenizer(self) -> Any:
        tokenizer: Any = AutoTokenizer.from_pretrained(self.name, revision=self.revision, **self._trust)
        # The program needs a tokenizer.json, which other backends, such as mistral-common, do not save.
        if not hasattr(tokenizer, "backend_tokenizer") and (self.folder / "tokenizer.json").exists():
            tokenizer = PreTrainedTokenizerFast.from_pretrained(self.folder)
        if tokenizer.vocab_size <= len(tokenizer.all_special_ids):
            raise DriftlessError(f"{self.name} has no tokenizer; add the model's tokenizer.json and its settings")
        if not tokenizer.chat_template and (of_processor := self.folder / "chat_template.json").exists():
            tokenizer.chat_template = _companions.read(of_processor).get("chat_template")
        return tokenizer

    @property
    def is_multimodal(self) -> bool:
        return self.config.get_text_config() is not self.config and not self.config.is_encoder_decoder

    def is_whole(self, model: Any) -> bool:
        """Whether a result of `load` has all the parts."""
        return type(model.config) is type(self.config)

    def outline(self) -> Any:
        """The model without values, which takes no memory."""
        with self._explained(), torch.device("meta"):
            return self._loader.from_config(copy.deepcopy(self.config), **self._trust)

    def load(self, dtype: torch.dtype | str, is_whole: bool = True) -> Any:
        """The model on the CPU. Unless it `is_whole`, it is what AutoModelForCausalLM takes of it."""
        options: dict[str, Any] = dict(self._trust)
        if widened := _WIDENED.get((getattr(self.config, "quantization_config", None) or {}).get("quant_method", "")):
            options["quantization_config"] = getattr(transformers, widened)(dequantize=True)
        with self._explained():
            loader = self._loader if is_whole else AutoModelForCausalLM
            return loader.from_pretrained(self.name, revision=self.revision, dtype=dtype, **options)


def freeze_other_modalities(model: Any) -> None:
    """Text gives no gradient to a vision or audio encoder, so those are neither adapted nor exchanged."""
    parts = [model.get_decoder(), model.get_input_embeddings(), model.get_output_embeddings()]
    of_text = {id(one) for part in parts if part is not None for one in part.parameters()}
    for tensor in model.parameters():
        tensor.requires_grad &= id(tensor) in of_text


def stop_tokens(model: Any) -> list[int]:
    """The EOS tokens of the generation settings and of the configuration, without duplicates."""
    fields = [getattr(one, "eos_token_id", None) for one in (model.generation_config, model.config.get_text_config())]
    tokens = (one for field in fields for one in (field if isinstance(field, list) else [field]))
    return [one for one in dict.fromkeys(tokens) if one is not None]
