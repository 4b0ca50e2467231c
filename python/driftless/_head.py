"""The loss of any causal model of transformers, from the logits of only the learned tokens, a chunk at a time.

Models scale, cap or mask their logits in ways of their own. So the model's own `forward` runs for each chunk: a hook
gives its output layer that chunk's rows, and its body returns the first run's result instead of computing it again.
"""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

import torch
from torch import nn
from transformers import PreTrainedModel

# A chunk's logits. The loss and its gradient take 12 bytes for each.
_MAX_LOGITS = 1 << 25


class Head:
    """A model's output layer. If the model bypasses it, all logits are computed at once."""

    def __init__(self, model: Any, device: torch.device) -> None:
        self._layer, self._device = model.get_output_embeddings(), device
        parts = (one for one in model.modules() if isinstance(one, PreTrainedModel))
        self._bodies = [one for one in parts if self._layer not in one.modules()]
        self._rows = max(1, _MAX_LOGITS // getattr(model.config.get_text_config(), "vocab_size", 1))

    def loss(
        self,
        forward: Callable[[], torch.Tensor],
        targets: torch.Tensor,
        scale: Callable[[torch.Tensor], torch.Tensor] | None,
    ) -> torch.Tensor:
        """The summed cross-entropy for targets of (B, T), of which the negative ones are not learned.

        `forward` runs the model, and returns its logits. With `scale`, this also adds the gradient of the scaled loss
        to the parameters'. The result has no gradient.
        """
        places = (targets.flatten() >= 0).nonzero().flatten()
        labels = targets.flatten()[places].to(self._device)
        rows = _LearnedRows(targets.shape, places.to(self._device), slice(0, self._rows))

        def chunk_loss() -> torch.Tensor:
            logits = forward().flatten(0, 1)
            if rows.hidden is None:
                logits, rows.chunk = logits.index_select(0, rows.places), slice(0, len(labels))
            return nn.functional.cross_entropy(logits, labels[rows.chunk], reduction="sum")

        total = torch.zeros((), device=self._device)
        with contextlib.ExitStack() as changes:
            if self._layer is not None:
                changes.enter_context(self._layer.register_forward_pre_hook(rows))
            for body in self._bodies:
                changes.enter_context(_repeating(body, lambda: rows.hidden is not None))
            while rows.chunk.start < len(labels):
                loss = chunk_loss()
                if scale:
                    scale(loss).backward()
                total += loss.detach()
                rows.chunk = slice(rows.chunk.stop, rows.chunk.stop + self._rows)
        if scale and rows.hidden is not None:
            rows.hidden.backward(rows.detached.grad)
        return total


class _LearnedRows:
    """A hook that replaces the output layer's input of (B, T, C) by a `chunk` of the rows at `places`, as (1, N, C)."""

    def __init__(self, shape: torch.Size, places: torch.Tensor, chunk: slice) -> None:
        self._shape, self.places, self.chunk = shape, places, chunk
        self.hidden: torch.Tensor | None = None
        # Each chunk's backward pass ends here, so that the body has only one.
        self.detached: torch.Tensor

    def __call__(self, _: nn.Module, inputs: tuple[Any, ...]) -> tuple[Any, ...]:
        if self.hidden is None:
            if not inputs or inputs[0].shape[:-1] != self._shape:
                return inputs
            self.hidden = inputs[0].flatten(0, 1).index_select(0, self.places)
            self.detached = self.hidden.detach().requires_grad_()
        return self.detached[None, self.chunk], *inputs[1:]


@contextlib.contextmanager
def _repeating(module: Any, is_done: Callable[[], bool]) -> Iterator[None]:
    """Once it `is_done`, the module returns its last result again."""
    compute, is_replaced, result = module.forward, "forward" in vars(module), None

    def forward(*args: Any, **kwargs: Any) -> Any:
        nonlocal result
        if result is None or not is_done():
            result = compute(*args, **kwargs)
        return result

    module.forward = forward
    try:
        yield
    finally:
        del module.forward
        if is_replaced:
            module.forward = compute
