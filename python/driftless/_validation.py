"""What a script reports while it has the certified weights."""

import math
from collections.abc import Callable

import torch

from driftless._errors import DriftlessError, logger


class Report:
    """Call it with the metrics of the certified weights. The loss chooses the session's best state."""

    def __init__(self, send: Callable[[float, float | None, int], None]) -> None:
        self._send: Callable[[float, float | None, int], None] | None = send

    def __call__(
        self, loss: float | torch.Tensor, *, samples: int, accuracy: float | torch.Tensor | None = None
    ) -> None:
        """`loss` is the mean over this many `samples`, and `accuracy` is from 0 to 1."""
        loss, accuracy = float(loss), None if accuracy is None else float(accuracy)
        if self._send is None:
            raise DriftlessError("report the metrics inside `with peer.validate()`, where the weights are certified")
        if not 1 <= samples < 1 << 32:
            raise DriftlessError(f"samples must be the number of validation samples, not {samples}")
        if accuracy is not None and not 0 <= accuracy <= 1:
            raise DriftlessError(f"accuracy must be from 0 to 1, not {accuracy}; divide a percentage by 100")
        if math.isfinite(loss) and abs(loss) <= torch.finfo(torch.float32).max:
            self._send(loss, accuracy, int(samples))
        else:
            logger.warning("the validation loss is %s, and was not reported", loss)

    def _expire(self) -> None:
        self._send = None
