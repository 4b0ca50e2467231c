"""Keeps running statistics at a site if they may be those of its raw inputs, or if its rules say so.

The mean and the variance of a column can give away the value of its only row that is not zero.
"""

import json
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

import torch
from torch import nn

from driftless._errors import logger
from driftless._group import Group
from driftless._parameters import Parameters, named


class _Inputs:
    """A forward hook that notes a layer's inputs. One that needs no gradient has passed no trained layer."""

    def __init__(self) -> None:
        self.has_run = self.has_hidden = self.has_raw = False

    def __call__(self, layer: nn.Module, inputs: tuple[Any, ...]) -> None:
        if layer.training:
            is_hidden = bool(inputs) and inputs[0].requires_grad
            self.has_run, self.has_hidden = True, self.has_hidden or is_hidden
            self.has_raw = self.has_raw or (torch.is_grad_enabled() and not is_hidden)


class Withheld:
    """Decides about each normalization layer before its statistics are first read."""

    def __init__(self, parameters: Parameters, description: Mapping[str, Any], group: Group, is_new: bool) -> None:
        self._parameters, self._group = parameters, group
        self._path = Path(description["folder"], "withheld.json")
        averaged = {one["name"] for one in description.get("statistics", [])}
        stored = group.lead(lambda: json.loads(self._path.read_text()) if self._path.exists() else None)
        # A site of an earlier release has shared them already.
        self._shares_anyway = stored is None and not is_new
        self._watched: list[tuple[list[str], _Inputs, Any]] = []
        if description.get("withholds_statistics"):
            parameters.withhold(averaged)
            return
        parameters.withhold(averaged & set(stored or ()) - parameters.listed)
        names = {id(one): name for name, one in named(parameters.model.named_buffers()).items()}
        unlisted = averaged - parameters.listed - parameters.withheld.keys()
        for layer in parameters.model.modules():
            own = [names[id(one)] for one in layer.buffers(recurse=False) if names[id(one)] in unlisted]
            is_listed = names.get(id(getattr(layer, "running_mean", None))) in parameters.listed
            if own and not is_listed and isinstance(layer, nn.modules.batchnorm._NormBase):
                self._watched.append((own, inputs := _Inputs(), layer.register_forward_pre_hook(inputs)))
        if self._watched and not self._shares_anyway:
            self._store()

    def review(self) -> None:
        """Judges the layers that have run since the last call."""
        raw = [name for own, one, _ in self._watched if one.has_run and not _is_hidden(one) for name in own]
        for _, _, hook in (entry for entry in self._watched if entry[1].has_run):
            hook.remove()
        self._watched = [entry for entry in self._watched if not entry[1].has_run]
        if raw and not self._shares_anyway:
            self._parameters.withhold(raw)
            self._store()
        if raw and self._group.rank == 0:
            self._warn([name for name in raw if not name.endswith("num_batches_tracked")])

    def _warn(self, names: Collection[str]) -> None:
        outcome = "They stay at this site, and its model uses its own"
        if self._shares_anyway:
            outcome = "This site already shares them in this session, and continues to"
        logger.warning(
            "some running statistics may be those of raw inputs, which can reveal a single row. %s. If they hold "
            "nothing private, pass shared_buffers=%s",
            outcome,
            list(names),
        )

    def _store(self) -> None:
        if self._group.rank == 0:
            self._path.parent.mkdir(exist_ok=True)
            self._path.with_suffix(".new").write_text(json.dumps(list(self._parameters.withheld)))
            self._path.with_suffix(".new").replace(self._path)

    def remove(self) -> None:
        for _, _, hook in self._watched:
            hook.remove()


def _is_hidden(inputs: _Inputs) -> bool:
    return inputs.has_hidden and not inputs.has_raw
