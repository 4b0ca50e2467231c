"""What a script reports while it has the certified weights, and what it gets back."""

import math
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, fields
from typing import Any

import torch

from driftless._errors import DriftlessError, logger

# The node's limits on named metrics.
_MAX_NAMED = 16
_NAME = re.compile("[A-Za-z0-9_./@-]{1,40}")


@dataclass(frozen=True)
class Metrics:
    """The metrics of one certified model. Each is a mean over the sites that have it, weighted by their samples."""

    height: int
    sites: int
    samples: int
    loss: float
    accuracy: float | None
    named: Mapping[str, float]
    """For a metric such as the AUC, the mean of the sites' figures is not the figure of all their rows together."""
    since_best: int
    """The number of validations since the best state's. It is 0 if this is the best."""

    @classmethod
    def _from_message(cls, message: Mapping[str, Any]) -> "Metrics":
        return cls(**{field.name: message[field.name] for field in fields(cls)})


class Report:
    """Call it with the metrics of the certified weights. Pooled over the sites, they choose the best state."""

    def __init__(self, send: Callable[..., None], best_metric: str | None = None) -> None:
        self._send: Callable[..., None] | None = send
        self._best_metric = best_metric

    def __call__(
        self,
        loss: float | torch.Tensor,
        *,
        samples: int,
        accuracy: float | torch.Tensor | None = None,
        **named: float | torch.Tensor,
    ) -> None:
        """`loss` is the mean over this many `samples`, and `accuracy` is from 0 to 1. Other keywords name metrics."""
        loss, accuracy = float(loss), None if accuracy is None else float(accuracy)
        if self._send is None:
            raise DriftlessError("report the metrics inside `with peer.validate()`, where the weights are certified")
        if not 1 <= samples < 1 << 32:
            raise DriftlessError(f"samples must be the number of validation samples, not {samples}")
        if accuracy is not None and not 0 <= accuracy <= 1:
            raise DriftlessError(f"accuracy must be from 0 to 1, not {accuracy}; divide a percentage by 100")
        if len(named) > _MAX_NAMED:
            raise DriftlessError(f"a report can have {_MAX_NAMED} named metrics, not {len(named)}")
        if {"loss": loss, "accuracy": accuracy, **named}.get(self._best_metric or "loss") is None:
            raise DriftlessError(f"this session chooses its best state by {self._best_metric!r}; report that too")
        values = {name: _number(name, value) for name, value in named.items()}
        if _is_finite("loss", loss):
            values = {name: value for name, value in values.items() if _is_finite(name, value)}
            self._send(loss, accuracy, int(samples), **values)

    def _expire(self) -> None:
        self._send = None


def _number(name: str, value: float | torch.Tensor) -> float:
    if not _NAME.fullmatch(name):
        raise DriftlessError(f"a metric's name has 1 to 40 ASCII letters, digits or characters of _-./@, not {name!r}")
    try:
        return float(value)
    except (TypeError, ValueError, RuntimeError):
        raise DriftlessError(f"the metric {name!r} must be one number; give each of several its own name") from None


def _is_finite(name: str, value: float) -> bool:
    """Whether it is finite as a float32. If not, that is logged."""
    if math.isfinite(value) and abs(value) <= torch.finfo(torch.float32).max:
        return True
    logger.warning("the validation %s is %s, and was not reported", name, value)
    return False
