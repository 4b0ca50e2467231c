"""Chooses what LoRA trains in a model of transformers, and quantizes the frozen matrices below its adapters."""

from typing import Any

import torch
from torch import nn
from transformers.pytorch_utils import Conv1D

from driftless._base import _BLOCK, _LEVELS, FrozenLinear
from driftless._pretrained import stop_tokens

LINEAR = (nn.Linear, Conv1D)
# Two rows count as equal if their distance is at most this fraction of a typical row's norm.
_NEAR = 0.02


def unadapted_layers(model: Any) -> list[str]:
    """The linear layers that get no adapter."""

    def is_excluded(name: str, layer: Any) -> bool:
        place, _, own = name.rpartition(".")
        parent = type(model.get_submodule(place)).__name__
        # Mamba's kernels read these matrices directly.
        is_bypassed = own in ("dt_proj", "x_proj", "out_proj") and ("Mamba" in parent or "Mixer" in parent)
        # A router returns more than its product, and a grouped layer's matrix is block-diagonal.
        is_special = any(word in type(layer).__name__ for word in ("Router", "Grouped"))
        is_frozen = type(layer.weight) is nn.Parameter and not layer.weight.requires_grad
        return is_bypassed or is_special or is_frozen

    layers = ((name, one) for name, one in model.named_modules() if isinstance(one, LINEAR))
    return [name for name, layer in layers if is_excluded(name, layer)]


@torch.no_grad()
def untrained_rows(model: Any, tokenizer: Any, end_token: int | None) -> dict[str, list[int]]:
    """The rows of the chat template's special tokens by layer, if the model has never learned to end an answer.

    The signs of that are those of `compute/src/huggingface/untrained.rs`. They do not depend on the dataset, which may
    differ between the peers.
    """
    tables = [model.get_input_embeddings(), model.get_output_embeddings()]
    if tables[1] is None or tables[1].weight is tables[0].weight:
        del tables[1]
    rows = min(len(table.weight) for table in tables)
    added = {token: text for text, token in tokenizer.get_added_vocab().items() if token < rows}
    if end_token is None or end_token not in added:
        return {}

    def is_blank_or_twin(weight: torch.Tensor) -> bool:
        others = nn.functional.pad(weight[[token for token in added if token != end_token]].float(), (0, 0, 0, 1))
        typical = weight[:: rows // 1000 + 1].float().norm(dim=1).mean()
        return bool((others - weight[end_token]).norm(dim=1).min() <= _NEAR * typical)

    if end_token in (stop_tokens(model) or [end_token]) and not any(is_blank_or_twin(one.weight) for one in tables):
        return {}
    tokens = sorted(
        token for token, text in added.items() if token == end_token or text in str(tokenizer.chat_template)
    )
    return {name: tokens for name, layer in model.named_modules() if layer in tables}


class _QuantizedLinear(FrozenLinear):
    """Has the format of `new --base-bits`. It is computed on the CPU, so that all peers get the same codes."""

    def __init__(self, layer: Any, bits: int, device: torch.device) -> None:
        weight = layer.weight.detach()
        blocks = nn.functional.pad(weight.flatten().float(), (0, -weight.numel() % _BLOCK)).view(-1, _BLOCK)
        scales = blocks.abs().amax(1)
        blocks = blocks / scales.where(scales > 0, 1)[:, None]
        if bits == 8:
            codes = blocks.mul_(127).round_().to(torch.int8).flatten()
        else:
            levels = torch.tensor(_LEVELS)
            codes = torch.bucketize(blocks, (levels[:-1] + levels[1:]) / 2, out_int32=True).to(torch.uint8).flatten()
            codes = codes[::2] << 4 | codes[1::2]
        # As parameters, they are compared with those of the session.
        codes, scales = (nn.Parameter(one.to(device), requires_grad=False) for one in (codes, scales))
        super().__init__(layer, codes, scales, layer.bias)
        self._dtype, layer.weight = weight.dtype, None
        # The list keeps the emptied layer out of the model.
        self._emptied = [layer]

    @property
    def weight(self) -> torch.Tensor:
        """Some models read a layer's matrix without calling the layer."""
        matrix = self.matrix(torch.float32)
        return matrix.T if self._is_transposed else matrix

    def widened(self) -> Any:
        """The original layer on the CPU, with the rounded matrix."""
        (layer,) = self._emptied
        layer.weight = nn.Parameter(self.weight.to("cpu", self._dtype), requires_grad=False)
        return layer


def quantize(model: Any, bits: int, device: torch.device) -> None:
    """Moves the matrices that have adapters to the device, one at a time."""
    for module in list(model.modules()):
        if hasattr(module, "lora_A") and type(module.base_layer) in LINEAR:
            module.base_layer = _QuantizedLinear(module.base_layer, bits, device)
    # The file stays mapped, with all the pages that were read, until no tensor refers to it.
    for tensor in model.parameters():
        tensor.data = tensor.data.to(device, copy=True)


def merged(model: Any) -> Any:
    """The base model with the adapters merged in. A quantized one is widened on the CPU."""
    quantized = [one for one in model.modules() if isinstance(one._modules.get("base_layer"), _QuantizedLinear)]
    for module in quantized:
        module.base_layer = module.base_layer.widened()
    return (model.cpu() if quantized else model).merge_and_unload()
