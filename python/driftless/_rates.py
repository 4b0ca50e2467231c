"""Learning rates that follow the session: its owner's factor, a fresh optimizer's warm-up, and a script's scheduler."""

import copy
import gc
import warnings
from collections.abc import Sequence
from typing import Any

import torch
from torch.optim.lr_scheduler import LambdaLR, ReduceLROnPlateau

from driftless._errors import DriftlessError

# As many steps as the built-in engine takes.
WARM_UP_STEPS = 20
# The progress is an estimate. If it falls by more than this, the session has a later end or was rolled back.
_JITTER = 0.02
PLATEAU_ADVICE = "step it yourself, with a loss that you measure inside `with peer.validate()`"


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
        scale = self.factor * self._steps / WARM_UP_STEPS
        limit = self.sgd_limit if isinstance(optimizer, torch.optim.SGD) else None
        for group in optimizer.param_groups if scale != 1 or limit else []:
            if (rate := group.get("lr")) is not None:
                self._rates.append((group, rate.clone() if isinstance(rate, torch.Tensor) else rate))
                _set_rate(group, scale * (min(rate, limit * (1 - group["momentum"])) if limit else rate))

    def _restore(self, *_: object) -> None:
        while self._rates:
            _set_rate(*self._rates.pop())


def _set_rate(group: dict[str, Any], rate: Any) -> None:
    """A captured CUDA graph follows a tensor only if that changes in place."""
    if isinstance(group["lr"], torch.Tensor):
        group["lr"].copy_(rate)
    else:
        group["lr"] = rate


def has_plateau_scheduler(optimizers: Sequence[torch.optim.Optimizer]) -> bool:
    """Unlike other schedulers, ReduceLROnPlateau leaves no mark on its optimizer, so this searches all objects."""
    found = (one for one in gc.get_objects() if issubclass(type(one), ReduceLROnPlateau))
    return any(one.optimizer.param_groups is own.param_groups for one in found for own in optimizers)


class Schedule:
    """Steps a scheduler by the session's progress. Meanwhile the script's own calls of `step` do nothing."""

    def __init__(self, scheduler: Any, steps: int | None) -> None:
        # Accelerate wraps it.
        self._scheduler = scheduler = getattr(scheduler, "scheduler", scheduler)
        if isinstance(scheduler, ReduceLROnPlateau):
            raise DriftlessError(f"ReduceLROnPlateau follows a metric instead of the progress; {PLATEAU_ADVICE}")
        steps = steps or getattr(scheduler, "total_steps", None) or getattr(scheduler, "T_max", None)
        if not steps:
            raise DriftlessError(f"say how often a whole run would step this {type(scheduler).__name__}, with steps=")
        self._steps: int = steps
        self._class = type(scheduler)
        # Most schedulers derive each rate from the previous one, so they can go back only by starting again.
        self._first_state = copy.deepcopy(scheduler.state_dict())
        self._first_rates = [float(group["lr"]) for group in scheduler.optimizer.param_groups]
        # An attribute of the instance would become part of its state_dict.
        scheduler.__class__ = type(self._class.__name__, (self._class,), {"step": lambda *_, **__: None})

    def follow(self, progress: float) -> None:
        wanted = min(int(progress * self._steps + 1e-3), self._steps - 1)
        if isinstance(self._scheduler, LambdaLR):
            self._scheduler.last_epoch = wanted - 1
        elif self._scheduler.last_epoch - wanted > _JITTER * self._steps:
            self._scheduler.load_state_dict(copy.deepcopy(self._first_state))
            for group, rate in zip(self._scheduler.optimizer.param_groups, self._first_rates, strict=False):
                _set_rate(group, rate)
        with warnings.catch_warnings():
            # A late joiner catches up before its optimizer's first step.
            warnings.filterwarnings("ignore", "Detected call of|Seems like")
            for _ in range(wanted - self._scheduler.last_epoch):
                self._class.step(self._scheduler)

    def remove(self) -> None:
        self._scheduler.__class__ = self._class
