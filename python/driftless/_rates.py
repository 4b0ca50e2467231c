"""Scales a script's learning rate: by the session's factor, and for a fresh optimizer's warm-up."""

from typing import Any

import torch

# As many steps as the built-in engine takes.
WARM_UP_STEPS = 20


class RateScale:
    """Scales the learning rate only while the optimizer takes a step, so that schedulers do not notice.

    `factor` follows the number of peers, and the session's owner can change it. A fresh optimizer in a running session
    also needs a warm-up, since the schedule has none left.
    """

    def __init__(self, optimizer: torch.optim.Optimizer, warms_up: bool) -> None:
        self.factor = 1.0
        # The most that SGD may move per unit of gradient, with its momentum.
        self.sgd_limit: float | None = None
        self._steps = 0 if warms_up else WARM_UP_STEPS
        self._rates: list[tuple[dict[str, Any], Any]] = []
        self._hooks = optimizer.register_step_pre_hook(self._scale), optimizer.register_step_post_hook(self._restore)

    def warm_up(self) -> None:
        self._steps = 0

    def remove(self) -> None:
        for hook in self._hooks:
            hook.remove()

    def _scale(self, optimizer: torch.optim.Optimizer, *_: object) -> None:
        self._steps = min(self._steps + 1, WARM_UP_STEPS)
        warmed = self._steps / WARM_UP_STEPS
        limit = self.sgd_limit if isinstance(optimizer, torch.optim.SGD) else None
        for group in optimizer.param_groups if self.factor != 1 or warmed != 1 or limit else []:
            if (rate := group.get("lr")) is not None:
                self._rates.append((group, rate.clone() if isinstance(rate, torch.Tensor) else rate))
                scaled = self.factor * rate
                set_rate(group, warmed * (min(scaled, limit * (1 - group["momentum"])) if limit else scaled))

    def _restore(self, *_: object) -> None:
        while self._rates:
            set_rate(*self._rates.pop())


def set_rate(group: dict[str, Any], rate: Any) -> None:
    """A captured CUDA graph follows a tensor only if that changes in place."""
    if isinstance(group["lr"], torch.Tensor):
        group["lr"].copy_(rate)
    else:
        group["lr"] = rate
