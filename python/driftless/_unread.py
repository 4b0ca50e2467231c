"""Keeps the last updates of a site from covering too few rows when its script skips the steps beyond the end."""

import torch

from driftless._drift import Drift
from driftless._group import gathered
from driftless._parameters import Parameters, write

Fragment = tuple[int, int]


class UnreadSteps:
    """The script's steps in each fragment since it was last sent. Before that, the whole model is one fragment.

    The node counts every step that it orders. So a fragment that lacks one gets no other until it has been sent.
    """

    def __init__(self, parameters: Parameters, drift: Drift) -> None:
        self._parameters, self._drift = parameters, drift
        self._steps: dict[Fragment, int] = {(0, parameters.length): 0}
        self._frozen: set[Fragment] = set()
        self._kept: dict[Fragment, list[torch.Tensor]] = {}

    def step(self) -> None:
        self._steps = {fragment: steps + (fragment not in self._frozen) for fragment, steps in self._steps.items()}

    def read(self, fragment: Fragment) -> None:
        start, end = fragment
        for whole in [whole for whole in self._steps if whole[0] < end and start < whole[1]]:
            rest = [part for part in ((whole[0], start), (end, whole[1])) if part[0] < part[1]]
            self._steps |= dict.fromkeys(rest, self._steps.pop(whole))
            if whole in self._frozen:
                self._frozen = (self._frozen - {whole}).union(rest)
        self._steps[fragment] = 0

    def are_fewer(self, least: float) -> bool:
        """Whether some fragment would be sent with steps, but with fewer than these."""
        return any(0 < steps < least for steps in self._steps.values())

    def freeze(self) -> None:
        """Lets the fragments that have no step yet stay without one."""
        self._frozen |= {fragment for fragment, steps in self._steps.items() if steps == 0}

    def keep(self) -> None:
        """Copies the frozen fragments, before the steps of an order."""
        for fragment in sorted(self._frozen):
            self._parameters.prepare_to_write()
            pieces = self._parameters.pieces(*fragment)
            self._kept[fragment] = [gathered(one).reshape(-1)[part].to("cpu", copy=True) for one, part in pieces]

    def take_back(self) -> bool:
        """Undoes the steps since `keep` in those fragments. Returns whether there were any such fragments."""
        kept, self._kept = self._kept, {}
        for fragment, values in kept.items():
            self._parameters.prepare_to_write()
            for (tensor, part), old in zip(self._parameters.pieces(*fragment), values, strict=True):
                write(tensor, part, old.to(tensor.device))
            # The gradients are sent with the first fragment.
            if fragment[0] == 0:
                self._drift.forget()
        return bool(kept)
