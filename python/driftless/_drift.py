"""The script's part in the correction of drift: it sums the gradients, and adds the node's correction to them."""

from collections.abc import Callable, Sequence
from typing import Any

import torch

from driftless._group import gathered
from driftless._parameters import write

Arguments = tuple[tuple[Any, ...], dict[str, Any]]


class _Corrected:
    """One trained tensor."""

    def __init__(self, tensor: torch.Tensor) -> None:
        self.tensor, self.steps = tensor, 0
        self.total: torch.Tensor | None = None
        self.correction: torch.Tensor | None = None

    def zeros(self) -> torch.Tensor:
        return torch.zeros_like(self.tensor, dtype=torch.float32)

    def step(self, scale: float) -> None:
        """The gradient is `scale` times too long."""
        self.steps += 1
        gradient = self.tensor.grad
        if gradient is None and self.correction is not None:
            # Other sites use this tensor.
            gradient = self.tensor.grad = torch.zeros_like(self.tensor)
        if gradient is None or gradient.is_sparse:
            return
        self.total = self.zeros() if self.total is None else self.total
        self.total.add_(gradient, alpha=1 / scale)
        if self.correction is not None:
            gradient.add_(self.correction, alpha=scale)


class Drift:
    """Acts on the gradients that reach an optimizer: after accumulation, clipping and the noise of Opacus."""

    def __init__(self, tensors: Sequence[torch.Tensor], optimizers: Sequence[torch.optim.Optimizer]) -> None:
        self._tensors = {id(tensor): _Corrected(tensor) for tensor in tensors}
        self._stepping: set[int] = set()
        # A line search needs gradients that match its losses.
        optimizers = [one for one in optimizers if tensors and not isinstance(one, torch.optim.LBFGS)]
        self._hooks = [one.register_step_pre_hook(self._before_step) for one in optimizers]
        self._hooks += [one.register_step_post_hook(self._after_step) for one in optimizers]

    def remove(self) -> None:
        self.forget()
        for hook in self._hooks:
            hook.remove()

    def forget(self) -> None:
        self._stepping.clear()
        for one in self._tensors.values():
            one.steps, one.total, one.correction = 0, None, None

    def send_mean(self, send: Callable[[torch.Tensor], None]) -> None:
        """Sends the mean of the uncorrected gradients since the last call."""
        for one in self._tensors.values():
            total = one.zeros() if one.total is None else one.total
            send((gathered(total) / max(1, one.steps)).cpu().reshape(-1))
            one.steps, one.total = 0, None

    def receive_correction(self, receive: Callable[[torch.Tensor], None]) -> None:
        """Starts a round."""
        self.forget()
        for one in self._tensors.values():
            receive(values := torch.empty(one.tensor.numel(), dtype=torch.float32, device="cpu"))
            if values.any():
                one.correction = one.zeros()
                write(one.correction, slice(None), values)

    def _before_step(
        self, optimizer: torch.optim.Optimizer, positional: tuple[Any, ...], named: dict[str, Any]
    ) -> Arguments | None:
        # A subclass that calls its parent's `step` runs the hooks twice.
        if id(optimizer) in self._stepping:
            return None
        self._stepping.add(id(optimizer))
        closure: Any = named.get("closure", positional[1] if len(positional) > 1 else None)
        if not callable(closure):
            self._correct(optimizer)
            return None

        # Lightning computes the gradients only within the step.
        def corrected() -> Any:
            loss = closure()
            self._correct(optimizer)
            return loss

        if "closure" in named:
            return positional, {**named, "closure": corrected}
        return (positional[0], corrected, *positional[2:]), named

    def _after_step(self, optimizer: torch.optim.Optimizer, *_: object) -> None:
        self._stepping.discard(id(optimizer))

    @torch.no_grad()
    def _correct(self, optimizer: torch.optim.Optimizer) -> None:
        # A GradScaler leaves it to a fused optimizer to unscale the gradients, and to skip a step that has overflowed.
        if getattr(optimizer, "found_inf", None):
            return
        scale = float(getattr(optimizer, "grad_scale", None) or 1)
        for group in optimizer.param_groups:
            # Without a learning rate, an update would reveal nothing of these gradients.
            for tensor in group["params"] if group.get("lr") != 0 else ():
                if tensor.requires_grad and (one := self._tensors.get(id(tensor))):
                    one.step(scale)
