"""Fixes BatchNorm's statistics for the second half of a session, at a site whose own differ (Zhong et al. 2023).

Such a site's batches are normalized otherwise than in the finished model, which no correction of gradients repairs.
Fixed statistics cost accuracy at high learning rates, so sites with similar data keep those of their batches.
"""

from collections.abc import Collection
from functools import partial
from pathlib import Path
from typing import Any

import torch
from torch import nn

from driftless._errors import logger
from driftless._group import Group
from driftless._rates import RateScale

# In standard deviations, as the root mean square over a layer's channels. Sites with mixed rows stay below 0.1.
_DIFFERENT = 0.2
# A channel that is constant at each site has no common variance, and training would diverge with that.
_FARTHEST = 5
# The weight of the latest round in that estimate.
_LATEST = 0.25
# Statistics are fixed from the first progress on, and released if a rollback or a later end leads below the second.
_HALF, _RELEASED = 0.5, 0.4
# A running mean has forgotten its initial value after this many batches times its momentum.
_SETTLED = 10
# Without its batches' statistics, a model diverges under SGD's high rates. This is a rate of 0.01 at a momentum of 0.9.
_SGD_LIMIT = 0.1


class _KeptMode:
    """Stands in for a layer's `train`. A copy of the model gets the usual method."""

    def __init__(self, layer: nn.Module) -> None:
        self.layer, self.wanted = layer, layer.training

    def __call__(self, mode: bool = True) -> nn.Module:
        self.wanted = mode
        return self.layer

    def __reduce__(self) -> tuple[Any, ...]:
        return partial, (type(self.layer).train, self.layer)


class Normalization:
    """The BatchNorm layers whose running means are `averaged`. The `marker` file exists while they are fixed."""

    def __init__(self, model: nn.Module, averaged: Collection[torch.Tensor], group: Group, marker: Path) -> None:
        known = set(map(id, averaged))
        layers = (one for one in model.modules() if isinstance(one, nn.modules.batchnorm._BatchNorm))
        self._layers: list[Any] = [one for one in layers if id(one.running_mean) in known and one.momentum]
        self._group, self._marker = group, marker
        self._is_fixed = bool(self._layers) and group.lead(marker.exists)
        self._steps = 0
        self._own: list[torch.Tensor] = []
        self._offsets: list[torch.Tensor] = []

    def after_steps(self, steps: int) -> None:
        self._steps += steps
        self._own = [] if self._is_fixed else [layer.running_mean.clone() for layer in self._layers]

    def before_steps(self, progress: float, scales: Collection[RateScale]) -> None:
        self._measure()
        was_fixed = self._is_fixed
        if progress < _RELEASED:
            self._is_fixed = False
        elif progress >= _HALF and self._layers and not was_fixed:
            self._is_fixed = self._group.lead(self._differs)
        if self._is_fixed != was_fixed and self._group.rank == 0:
            self._record()
        if not self._is_fixed:
            self.release()
        for layer in self._layers if self._is_fixed else ():
            vars(layer).setdefault("train", _KeptMode(layer))
            layer.training = False
        for scale in scales:
            scale.sgd_limit = _SGD_LIMIT if self._is_fixed else None
            if self._is_fixed and not was_fixed:
                scale.warm_up()

    def forget(self) -> None:
        self._steps, self._own, self._offsets = 0, [], []

    def release(self) -> None:
        for layer in self._layers:
            if isinstance(layer.train, _KeptMode):
                layer.training = vars(layer).pop("train").wanted

    def _measure(self) -> None:
        """If the sites' mean has replaced this site's since its last step, that shows how far they are apart."""
        pairs, self._own = list(zip(self._layers, self._own, strict=False)), []
        if all(torch.equal(layer.running_mean, own) for layer, own in pairs):
            return
        offsets = []
        for layer, own in pairs:
            covered = 1 - (1 - (layer.momentum or 1)) ** self._steps
            offsets.append((own - layer.running_mean) / (layer.running_var + layer.eps).sqrt() / covered)
        self._offsets = [old.lerp(new, _LATEST) for old, new in zip(self._offsets or offsets, offsets, strict=True)]
        self._steps = 0

    def _differs(self) -> bool:
        used = (layer for layer in self._layers if layer.num_batches_tracked)
        are_settled = all(layer.num_batches_tracked * layer.momentum >= _SETTLED for layer in used)
        are_usable = are_settled and all(offset.abs().max() < _FARTHEST for offset in self._offsets)
        return are_usable and any(offset.square().mean().sqrt() > _DIFFERENT for offset in self._offsets)

    def _record(self) -> None:
        if not self._is_fixed:
            self._marker.unlink(missing_ok=True)
            return
        self._marker.touch()
        logger.warning(
            "this site's data differ from the others', so its BatchNorm layers use the common statistics from now on, "
            "and SGD's rate is limited to 0.1 * (1 - momentum); a session with drift_correction=False does neither. "
            "BatchNorm costs accuracy on such data, so prefer GroupNorm in a new session"
        )
