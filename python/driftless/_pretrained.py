"""Loads the model that fine-tuning starts from, with all its parts."""

import contextlib
import copy
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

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
_OWN_CODE = "it has code of its own. To run that, every peer downloads its folder and passes --trust-remote-code"


class Sizes(NamedTuple):
    layers: int
    width: int
    hidden: int


class Pretrained:
    """A model in a folder. Only `load` reads its weights."""

    def __init__(self, folder: str, runs_code: bool) -> None:
        self.name, self.folder, self._trust = folder, Path(folder), {"trust_remote_code": runs_code}
        with self._explained():
            self.config: Any = AutoConfig.from_pretrained(folder, **self._trust)
            self._loader = self._find_loader()
            self.tokenizer = self._load_tokenizer()

    @contextlib.contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except (ImportError, OSError, ValueError) as error:
            reason = _OWN_CODE if "trust_remote_code" in str(error) else error
            raise DriftlessError(
                f"transformers cannot load {self.name} as a causal language model: {reason}"
            ) from error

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
        tokenizer: Any = AutoTokenizer.from_pretrained(self.name, **self._trust)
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

    @property
    def sizes(self) -> Sizes:
        """Those of its language model, as far as its configuration has the usual names for them."""
        config = self.config.get_text_config()
        width, hidden = getattr(config, "hidden_size", 0), getattr(config, "intermediate_size", None)
        return Sizes(getattr(config, "num_hidden_layers", 0), width, hidden if isinstance(hidden, int) else 4 * width)

    def outline(self) -> Any:
        """The model without values, which takes no memory."""
        with self._explained(), torch.device("meta"):
            return self._loader.from_config(copy.deepcopy(self.config), **self._trust)

    def load(self, dtype: torch.dtype | str) -> Any:
        """The model on the CPU."""
        options: dict[str, Any] = dict(self._trust)
        if widened := _WIDENED.get((getattr(self.config, "quantization_config", None) or {}).get("quant_method", "")):
            options["quantization_config"] = getattr(transformers, widened)(dequantize=True)
        with self._explained():
            return self._loader.from_pretrained(self.name, dtype=dtype, **options)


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
