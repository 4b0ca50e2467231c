"""Keeps one copy of a frozen base model, in its file's precision (docs/reference/language-models.md)."""

from collections.abc import Callable
from typing import Any

import torch
from safetensors import safe_open
from torch import nn
from torch.utils.checkpoint import checkpoint
from transformers.pytorch_utils import Conv1D

from driftless._errors import DriftlessError

# The values that share a scale.
_BLOCK = 64
_SCALES = ".scales"
# The levels of NormalFloat4 (Dettmers et al. 2023, QLoRA, arXiv 2305.14314, appendix E).
_NEGATIVE = [-1.0, -0.6961928, -0.52507305, -0.3949175, -0.28444138, -0.18477343, -0.091050036]
_LEVELS = [*_NEGATIVE, 0.0, 0.0795803, 0.1609302, 0.2461123, 0.33791524, 0.44070983, 0.562617, 0.72295684, 1.0]
# Returns a layer's matrix of (outputs, inputs) in a type.
_Matrix = Callable[[torch.dtype], torch.Tensor]


class FrozenLinear(nn.Module):
    """A linear layer that widens its matrix only while it multiplies, once in each direction."""

    def __init__(
        self, layer: Any, values: torch.Tensor, scales: torch.Tensor | None, bias: torch.Tensor | None
    ) -> None:
        super().__init__()
        self._shape, self._is_transposed = layer.weight.shape, isinstance(layer, Conv1D)
        self._values, self._scales, self._bias = values, scales, bias
        # The two levels of each byte.
        self._pairs = torch.cartesian_prod(*[torch.tensor(_LEVELS, device=values.device)] * 2)

    def matrix(self, dtype: torch.dtype) -> torch.Tensor:
        """(outputs, inputs)"""
        values = self._values
        if self._scales is not None:
            levels = values / 127 if values.dtype == torch.int8 else self._pairs.index_select(0, values.flatten().int())
            if missing := len(self._scales) * _BLOCK - levels.numel():
                levels = nn.functional.pad(levels.flatten(), (0, missing))
            values = levels.view(-1, _BLOCK).mul_(self._scales[:, None]).flatten()[: self._shape.numel()]
        matrix = values.to(dtype).view(self._shape)
        return matrix.T if self._is_transposed else matrix

    def forward(self, x: torch.Tensor) -> torch.Tensor:
        return _linear(x, self.matrix, self._bias)


class _CastLinear(nn.Linear):
    def forward(self, x: torch.Tensor) -> torch.Tensor:
        return _linear(x, lambda dtype: self.weight.to(dtype), self.bias)


class _CastConv1D(Conv1D):
    def forward(self, x: torch.Tensor) -> torch.Tensor:
        return _linear(x, lambda dtype: self.weight.to(dtype).T, self.bias)


def avoid_autocast_copies(model: Any, precision: torch.dtype) -> None:
    """Makes the frozen linear layers of another type convert their matrix only while they multiply.

    Converting them for good would round them, so that they would differ from other peers' and from the saved base.
    """
    classes: dict[type, type] = {nn.Linear: _CastLinear, Conv1D: _CastConv1D}
    for layer in model.modules():
        if type(layer) in classes and not layer.weight.requires_grad and layer.weight.dtype != precision:
            layer.__class__ = classes[type(layer)]
        if hasattr(layer, "cast_input_dtype_enabled"):
            # PEFT would widen an adapter's input, which autocast would then narrow into another copy.
            layer.cast_input_dtype_enabled = False


def move_embedding_to_host(model: Any, device: torch.device) -> bool:
    """Looks tokens up in the system's memory. Returns False if the table is trained, or is also the output layer's."""
    embedding = model.get_input_embeddings()
    if not isinstance(embedding, nn.Embedding) or embedding.weight.requires_grad:
        return False
    if any(getattr(one, "tie_word_embeddings", False) for one in (model.config, model.config.get_text_config())):
        return False
    look_up = embedding.cpu().forward
    vars(embedding)["forward"] = lambda tokens: look_up(tokens.to(embedding.weight.device)).to(device)
    return True


def _linear(x: torch.Tensor, matrix: _Matrix, bias: torch.Tensor | None) -> torch.Tensor:
    if torch.is_autocast_enabled(x.device.type):
        x = x.to(torch.get_autocast_dtype(x.device.type))
    if torch.compiler.is_compiling():
        # The compiler would merge the two conversions of `_Product`, and keep their result.
        product: torch.Tensor = checkpoint(lambda x: x @ matrix(x.dtype).T, x, use_reentrant=False)
    else:
        product = _Product.apply(x, matrix)
    return product if bias is None else product + bias.to(x.dtype)


class _Product(torch.autograd.Function):
    """Autograd itself would keep the widened matrix for the backward pass."""

    @staticmethod
    def forward(ctx: Any, x: torch.Tensor, matrix: _Matrix) -> torch.Tensor:
        ctx.matrix = matrix
        return x @ matrix(x.dtype).T

    @staticmethod
    def backward(ctx: Any, gradient: torch.Tensor) -> tuple[torch.Tensor, None]:
        return gradient @ ctx.matrix(gradient.dtype), None


def load_base(model: Any, path: str, device: torch.device) -> None:
    """Fills a model that has adapters and no values yet. The file's tensors go to the device one at a time."""
    # Linux refuses to map a file that is larger than its memory and swap.
    with safe_open(path, framework="pt", backend="pread") as file:
        names, loaded = set(file.keys()), dict[str, torch.Tensor]()
        embedding = next(name for name, one in model.named_modules() if one is model.get_input_embeddings())

        def stored(name: str) -> torch.Tensor:
            is_tied = name == "lm_head.weight" and model.config.tie_word_embeddings
            name = f"{embedding}.weight" if is_tied else name
            if name not in names:
                raise DriftlessError(f"the session's base model lacks {name}, which transformers expects")
            if name not in loaded:
                loaded[name] = file.get_tensor(name).to(device)
            return loaded[name]

        for place, module in list(model.named_modules()):
            name, is_adapter = place.replace(".base_layer", ""), ".lora_" in place
            if isinstance(module, (nn.Linear, Conv1D)) and not is_adapter:
                scales = stored(f"{name}.weight{_SCALES}").float() if f"{name}.weight{_SCALES}" in names else None
                bias = None if module.bias is None else stored(f"{name}.bias")
                model.set_submodule(place, FrozenLinear(module, stored(f"{name}.weight"), scales, bias))
                continue
            is_table = isinstance(module, nn.Embedding)
            for own, empty in list(module.named_parameters(recurse=False)):
                values = torch.zeros(empty.shape, device=device) if is_adapter else stored(f"{name}.{own}")
                setattr(module, own, nn.Parameter(values if is_table else values.float(), requires_grad=is_adapter))
            if is_table:
                module.register_forward_hook(lambda _, __, rows: rows.float())
