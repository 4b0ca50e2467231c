"""Makes a script's learning rate schedulers follow the session, in which this peer takes only some of the steps."""

import copy
import gc
import math
import warnings
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from fractions import Fraction
from functools import cached_property
from typing import Any

import torch
from torch.optim.lr_scheduler import ChainedScheduler, LambdaLR, LRScheduler, ReduceLROnPlateau

from driftless._errors import DriftlessError
from driftless._optimizers import rates_of
from driftless._rates import set_rate

# The progress is an estimate. If it falls by more than this, the session has a later end or was rolled back.
_JITTER = 0.02
# A rate that the script has lowered this often follows a schedule, and not the plateaus of a metric.
_FALLS_OF_SCHEDULE = 20
PLATEAU_ADVICE = "step it yourself, with a loss that you measure inside `with peer.validate()`"


@dataclass(frozen=True)
class Position:
    """Where the session and this run of the script are, at the beginning of a step."""

    progress: float
    # The same in whole steps, so that it is exact for a lone peer.
    share: Fraction
    # The steps that the script expects of a whole run, and those that it has taken.
    length: int
    taken: int
    epoch: int
    # The passes over `peer.loader` that have ended, if the script is in one, and whether this step begins it.
    passes: int | None
    begins_pass: bool
    # Whether the script reads the session's progress or epoch.
    is_read: bool

    def lead(self, pace: Fraction, span: Fraction | None = None) -> int:
        """How far the session is ahead of the script in what happens `pace` times a step, or `span` times in all."""
        whole = pace * self.length
        # Scripts often give a scheduler one spare step, which they never take.
        if span and span != whole + 1:
            whole = span
        return math.floor(whole * self.share) - math.floor(pace * self.taken)


class _Followed:
    """A scheduler whose `step` is ours."""

    def __init__(self, scheduler: Any) -> None:
        if earlier := getattr(scheduler, "_driftless_followed", None):
            earlier.remove()
        self.scheduler, self._class = scheduler, type(scheduler)
        # Most schedulers derive each rate from the previous one, so they can go back only by starting again.
        self._first_state = copy.deepcopy(scheduler.state_dict())
        self._first_rates = [float(group["lr"]) for group in scheduler.optimizer.param_groups]
        # An attribute of the instance would become part of its state_dict.
        methods = {
            "_driftless_followed": self,
            "step": lambda _, *given, **named: self._on_step(*given, **named),
            "__reduce__": lambda one: (object.__new__, (self._class,), vars(one)),
        }
        scheduler.__class__ = type(self._class.__name__, (self._class,), methods)

    def _on_step(self, *given: Any, **named: Any) -> None:
        pass

    def wanted(self, at: Position) -> int:
        """The number of steps that the scheduler should have taken."""
        raise NotImplementedError

    def remove(self) -> None:
        if getattr(self.scheduler, "_driftless_followed", None) is self:
            self.scheduler.__class__ = self._class

    def is_beyond(self, wanted: int, has_fallen: bool) -> bool:
        """One step too many is jitter unless the progress `has_fallen`, since it may be a whole epoch."""
        most = wanted if has_fallen else (1 + _JITTER) * wanted + 1
        return not isinstance(self.scheduler, LambdaLR) and self.scheduler.last_epoch > most

    def rewind(self) -> None:
        self.scheduler.load_state_dict(copy.deepcopy(self._first_state))
        for group, rate in zip(self.scheduler.optimizer.param_groups, self._first_rates, strict=False):
            set_rate(group, rate)

    def advance(self, wanted: int) -> None:
        scheduler = self.scheduler
        if isinstance(scheduler, LambdaLR) and scheduler.last_epoch != wanted:
            scheduler.last_epoch = wanted - 1
        for _ in range(wanted - scheduler.last_epoch):
            with warnings.catch_warnings():
                # A late joiner catches up before its optimizer's first step.
                warnings.filterwarnings("ignore", "Detected call of|Seems like")
                self._class.step(scheduler)


class _Registered(_Followed):
    """Its steps follow from the session's position alone. The script's own calls do nothing."""

    def __init__(self, scheduler: Any, steps_at: Callable[[Position], int]) -> None:
        super().__init__(scheduler)
        self._steps_at = steps_at

    def wanted(self, at: Position) -> int:
        return self._steps_at(at)


def _spread(steps: int) -> Callable[[Position], int]:
    return lambda at: min(int(at.progress * steps + 1e-3), steps - 1)


class _Observed(_Followed):
    """The script's own calls count, and at the same pace the steps that this peer has not taken."""

    def __init__(self, scheduler: Any, pace: Fraction | None, base: int, span: int | None) -> None:
        super().__init__(scheduler)
        self._pace, self._is_of_framework, self._base = pace, pace is not None, base
        self._span = None if span is None else Fraction(span)
        self._calls = self._seen = self._seen_at = self._lead = 0
        self._counts_passes, self._is_told, self._is_ahead = pace is None, False, False

    def _on_step(self, *given: Any, **named: Any) -> None:
        self._calls += 1
        self._is_told |= bool(given or named)
        if self._is_told or (self._lead == 0 and not self._is_ahead):
            self._class.step(self.scheduler, *given, **named)

    def share_pace(self, paces: dict[str, Fraction], name: str) -> None:
        """Until the script's first call, which may be an epoch away, the pace of its earlier run holds."""
        if self._seen:
            paces[name] = Fraction(self._seen, self._seen_at)
        elif self._pace is None:
            self._pace = paces.get(name)

    def wanted(self, at: Position) -> int:
        if self._calls != self._seen and at.taken:
            self._seen, self._seen_at = self._calls, at.taken
            self._counts_passes &= at.begins_pass
            self._pace = Fraction(self._calls, at.passes if self._counts_passes and at.passes else at.taken)
        if self._pace is None or self._is_told:
            return int(self.scheduler.last_epoch)
        if self._counts_passes and at.passes and self._seen:
            self._lead = math.floor(self._pace * at.epoch) - math.floor(self._pace * at.passes)
        # A script may leave a scheduler for good, as after a warm-up.
        elif (at.taken - self._seen_at) * self._pace <= 2:
            follows_itself = at.is_read and self._pace != 1 and not self._is_of_framework
            self._lead = 0 if follows_itself else at.lead(self._pace, self._span)
            self._is_ahead = not follows_itself and at.taken > at.share * at.length
        return max(0, self._base + self._calls + self._lead)


def _stated_length(scheduler: Any) -> int | None:
    return getattr(scheduler, "total_steps", None) or getattr(scheduler, "T_max", None)


def _parts(scheduler: Any) -> Iterator[Any]:
    """Accelerate wraps a scheduler, and a chain has no position of its own."""
    scheduler = getattr(scheduler, "scheduler", scheduler)
    if isinstance(scheduler, ChainedScheduler):
        for one in scheduler._schedulers:
            yield from _parts(one)
    else:
        yield scheduler


class Schedules:
    """All schedulers of a script's optimizers, whether it has registered them or not."""

    def __init__(self, optimizers: Sequence[torch.optim.Optimizer], warn: Callable[[str], None]) -> None:
        self._optimizers, self._warn = optimizers, warn
        self._followed: dict[int, _Followed] = {}
        self._first_rates = self._rates = rates_of(optimizers)
        self._falls, self._has_searched = 0, False
        self._highest_progress = 0.0
        # A script that has run before may have restored its schedulers, but the session still knows better.
        self.is_first_run = True
        # A site that has joined has sized its schedulers by its own rows, and only a framework tells us its steps.
        self.has_unknown_length = False
        self.paces: dict[str, Fraction] = {}

    @property
    def are_registered(self) -> bool:
        return any(isinstance(one, _Registered) for one in self._followed.values())

    def register(self, scheduler: Any, steps: int | None) -> None:
        for one in _parts(scheduler):
            if isinstance(one, ReduceLROnPlateau):
                raise DriftlessError(f"ReduceLROnPlateau follows a metric instead of the progress; {PLATEAU_ADVICE}")
            if not (length := steps or _stated_length(one)):
                raise DriftlessError(f"say how often a whole run would step this {type(one).__name__}, with steps=")
            self._followed[id(one)] = _Registered(one, _spread(length))

    def prescribe(self, scheduler: Any, steps_at: Callable[[Position], int]) -> None:
        """For a framework whose calls have no constant pace."""
        for one in _parts(scheduler):
            if not isinstance(one, ReduceLROnPlateau):
                self._followed[id(one)] = _Registered(one, steps_at)

    def observe(self, scheduler: Any, pace: Fraction | None = None) -> None:
        """With the `pace` of a framework's calls per step, a late joiner begins at the right rate."""
        for one in _parts(scheduler):
            if (
                isinstance(one, LRScheduler)
                and not isinstance(one, ReduceLROnPlateau)
                and id(one) not in self._followed
            ):
                span = _stated_length(one) if self.has_unknown_length and pace is None else None
                self._followed[id(one)] = _Observed(one, pace, one.last_epoch * self.is_first_run, span)

    def remove(self) -> None:
        for one in self._followed.values():
            one.remove()

    def remove_at_next_step(self) -> None:
        """A script's remaining epochs are empty, but their calls would take a scheduler beyond its end."""
        for optimizer in self._optimizers if self._followed else ():
            optimizer.register_step_pre_hook(lambda *_: self.remove())

    def follow(self, at: Position) -> None:
        if not self._has_searched and any("initial_lr" in one.param_groups[0] for one in self._optimizers):
            self._has_searched, found = True, self._search()
            inner = {id(part) for one in found for part in getattr(one, "_schedulers", ())}
            for one in (one for one in found if id(one) not in inner):
                self.observe(one)
        for one in (one for one in self._followed.values() if isinstance(one, _Observed)):
            groups = one.scheduler.optimizer.param_groups
            owners = [index for index, own in enumerate(self._optimizers) if own.param_groups is groups]
            one.share_pace(self.paces, f"{type(one.scheduler).__name__} of {owners}")
        wanted = [(one, one.wanted(at)) for one in self._followed.values()]
        self._highest_progress = max(self._highest_progress, at.progress)
        if any(one.is_beyond(steps, at.progress < self._highest_progress - _JITTER) for one, steps in wanted):
            self._highest_progress = at.progress
            # Several schedulers may act on one rate.
            for one, _ in wanted:
                one.rewind()
        for one, steps in wanted:
            one.advance(steps)
        if not self._followed and not at.is_read and self.is_first_run:
            self._check_own_rule(at)

    def _search(self) -> list[Any]:
        """An optimizer does not know its schedulers."""
        found = (one for one in gc.get_objects() if issubclass(type(one), LRScheduler) and hasattr(one, "optimizer"))
        return [one for one in found if any(one.optimizer.param_groups is own.param_groups for own in self._optimizers)]

    @cached_property
    def _has_plateau_scheduler(self) -> bool:
        return any(isinstance(one, ReduceLROnPlateau) for one in self._search())

    def _check_own_rule(self, at: Position) -> None:
        """A rate that the script computes by itself cannot be moved."""
        before, self._rates = self._rates, rates_of(self._optimizers)
        self._falls += at.passes is None and any(new < old for new, old in zip(self._rates, before, strict=False))
        expected = float(at.share * at.length)
        is_out_of_step = max(expected, at.taken) > 1.5 * min(expected, at.taken) + 20
        if not is_out_of_step or self._rates == self._first_rates or self._has_plateau_scheduler:
            return
        problem = (
            "this peer's steps are not the session's, so a learning rate that follows them is wrong; compute it from "
            "peer.progress"
        )
        if self._falls >= _FALLS_OF_SCHEDULE:
            raise DriftlessError(f"{problem}, and run the script again")
        self._warn(f"{problem}. A rule for plateaus needs no schedule; {PLATEAU_ADVICE}")
