"""Scales an optimizer's learning rate for the session."""

import torch

# As many steps as the built-in engine takes.
WARM_UP_STEPS = 20


class RateScale:
    """Scales the learning rate only while the optimizer takes a step, so that schedulers do not notice.

    `factor` is set by the session's owner. A fresh optimizer that joins a running session also needs a warm-up, since
    the schedule has none left.
    """

    def __init__(self, optimizer: torch.optim.Optimizer, warms_up: bool) -> None:
        self.factor = 1.0
        self._steps = 0 if warms_up else WARM_UP_STEPS
        self._rates: list[float | torch.Tensor | None] = []
        self._hooks = optimizer.register_step_pre_hook(self._scale), optimizer.register_step_post_hook(self._restore)

    def remove(self) -> None:
        for hook in self._hooks:
            hook.remove()

    def _scale(self, optimizer: torch.optim.Optimizer, *_: object) -> None:
        self._steps = min(self._steps + 1, WARM_UP_STEPS)
        scale = self.factor * self._steps / WARM_UP_STEPS
        self._rates = [group.get("lr") for group in optimizer.param_groups] if scale != 1 else []
        for group, rate in zip(optimizer.param_groups, self._rates, strict=False):
            if rate is not None:
                group["lr"] = rate * scale

    def _restore(self, optimizer: torch.optim.Optimizer, *_: object) -> None:
        for group, rate in zip(optimizer.param_groups, self._rates, strict=False):
            if rate is not None:
                group["lr"] = rate
        self._rates = []
