"""Warms up a fresh optimizer that joins a running session, whose schedule has no warm-up left."""

import torch

# As many steps as the built-in engine takes.
STEPS = 20


class WarmUp:
    """Scales the learning rate during each of the first steps only, so that schedulers do not notice."""

    def __init__(self, optimizer: torch.optim.Optimizer) -> None:
        self._steps = 0
        self._rates: list[float | torch.Tensor | None] = []
        optimizer.register_step_pre_hook(self._lower)
        optimizer.register_step_post_hook(self._restore)

    def _lower(self, optimizer: torch.optim.Optimizer, *_: object) -> None:
        if self._steps + 1 < STEPS:
            self._steps += 1
            self._rates = [group.get("lr") for group in optimizer.param_groups]
            for group, rate in zip(optimizer.param_groups, self._rates, strict=True):
                if rate is not None:
                    group["lr"] = rate * self._steps / STEPS

    def _restore(self, optimizer: torch.optim.Optimizer, *_: object) -> None:
        for group, rate in zip(optimizer.param_groups, self._rates, strict=False):
            if rate is not None:
                group["lr"] = rate
        self._rates = []
