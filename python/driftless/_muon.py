"""Muon (Jordan et al. 2024) with the scaling of Liu et al. 2025 (arXiv 2502.16982), as in the built-in engine.

`torch.optim.Muon` always computes in bfloat16, which is many times slower where the hardware emulates it. This class
has the same name and state, so it reads that one's checkpoints.
"""

import math
from collections.abc import Iterable
from typing import Any

import torch

# The coefficients of X, A X and A A X in a Newton-Schulz iteration, where A = X X^T.
_LINEAR, _CUBIC, _QUINTIC = 3.4445, -4.7750, 2.0315
# The root mean square of an update per unit of learning rate, which is about AdamW's.
_SCALE = 0.2
_MIN_NORM = 1e-15


class Muon(torch.optim.Optimizer):
    """Each tensor in `fused_qkv` is three matrices side by side: GPT-2's queries, keys and values."""

    def __init__(
        self, groups: Any, weight_decay: float, momentum: float, dtype: torch.dtype, fused_qkv: Iterable[torch.Tensor]
    ) -> None:
        super().__init__(groups, {"lr": 0.0, "weight_decay": weight_decay, "momentum": momentum})
        self._dtype, self._fused_qkv = dtype, set(fused_qkv)

    @torch.no_grad()
    def step(self, closure: Any = None) -> Any:
        for group in self.param_groups:
            for tensor in group["params"]:
                self._update(tensor, tensor.grad, group["lr"], group["weight_decay"], group["momentum"])

    def _update(self, tensor: torch.Tensor, gradient: torch.Tensor, rate: float, decay: float, momentum: float) -> None:
        if not (state := self.state[tensor]):
            state["momentum_buffer"] = torch.zeros_like(tensor)
        nesterov = gradient.lerp(state["momentum_buffer"].lerp_(gradient, 1 - momentum), momentum)
        count = 3 if tensor in self._fused_qkv else 1
        # (matrices, rows, columns), with no more rows than columns
        order = (1, 0, 2) if tensor.shape[0] * count <= tensor.shape[1] else (1, 2, 0)
        matrices, x = (one.unflatten(1, (count, -1)).permute(order) for one in (tensor, nesterov))
        x.div_(torch.linalg.matrix_norm(x, keepdim=True).clamp(min=_MIN_NORM))
        tensor.mul_(1 - rate * decay)
        matrices.sub_(_orthogonalized(x.to(self._dtype)), alpha=rate * _SCALE * math.sqrt(x.shape[2]))


def _orthogonalized(x: torch.Tensor) -> torch.Tensor:
    """Five Newton-Schulz iterations. Oblong matrices take several at once, on A alone (Gram Newton-Schulz).

    An iteration turns X into P X for a polynomial P of A, and so A into P A P. That magnifies the rounding errors of A,
    which float32 tolerates for three iterations, and bfloat16 does not.
    """
    is_oblong = x.shape[2] >= 2 * x.shape[1]
    for iterations in (2, 3) if is_oblong and x.dtype == torch.float32 else (1,) * 5:
        gram = x @ x.mT
        product = polynomial = _polynomial(gram)
        for _ in range(iterations - 1):
            gram = polynomial @ gram @ polynomial
            polynomial = _polynomial(gram)
            product = polynomial @ product
        x = product @ x
    return x


def _polynomial(gram: torch.Tensor) -> torch.Tensor:
    polynomial = torch.baddbmm(gram, gram, gram, beta=_CUBIC, alpha=_QUINTIC)
    polynomial.diagonal(dim1=1, dim2=2).add_(_LINEAR)
    return polynomial
