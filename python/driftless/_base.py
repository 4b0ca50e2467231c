"""Reads a LoRA session's frozen base model, whose matrices may be quantized (docs/reference/language-models.md)."""

import torch
from safetensors.torch import load_file

# The values that share a scale.
_BLOCK = 64
_SCALES = ".scales"
# The levels of NormalFloat4 (Dettmers et al. 2023, QLoRA, arXiv 2305.14314, appendix E).
_NEGATIVE = [-1.0, -0.6961928, -0.52507305, -0.3949175, -0.28444138, -0.18477343, -0.091050036]
_LEVELS = [*_NEGATIVE, 0.0, 0.0795803, 0.1609302, 0.2461123, 0.33791524, 0.44070983, 0.562617, 0.72295684, 1.0]


def read_base(path: str, shapes: dict[str, torch.Size]) -> dict[str, torch.Tensor]:
    """The file's tensors. Quantized ones are expanded to float32, with the given shapes."""
    tensors = load_file(path)
    for name, shape in shapes.items():
        if (scales := tensors.pop(name + _SCALES, None)) is None:
            continue
        codes = tensors[name]
        if codes.dtype == torch.int8:
            levels = codes / 127
        else:
            levels = torch.tensor(_LEVELS)[torch.stack([codes >> 4, codes & 15], dim=1).flatten().int()]
        tensors[name] = (levels[: shape.numel()] * scales.repeat_interleave(_BLOCK)[: shape.numel()]).view(shape)
    return tensors
