"""A script's optimizers, inside the wrappers of other libraries."""

import copy
from collections.abc import Sequence

import torch
from torch import nn

Optimizers = torch.optim.Optimizer | Sequence[torch.optim.Optimizer]


def adds_noise(optimizers: Optimizers) -> bool:
    """Whether one of them is Opacus's."""
    listed = optimizers if isinstance(optimizers, Sequence) else [optimizers]
    return any(hasattr(getattr(one, "optimizer", one), "original_optimizer") for one in listed)


def without_wrappers(model: nn.Module, optimizers: Optimizers) -> tuple[nn.Module, list[torch.optim.Optimizer]]:
    """Accelerate and Lightning wrap an optimizer, and Opacus wraps the model too."""
    listed = optimizers if isinstance(optimizers, Sequence) else [optimizers]
    inner = [getattr(one, "optimizer", one) for one in listed]
    # A session that was given Opacus's model with the original optimizer keeps the wrapper in its tensors' names.
    if adds_noise(optimizers):
        model = getattr(model, "_module", model)
    return model, [getattr(one, "original_optimizer", one) for one in inner]


class FreshState:
    """Takes an optimizer back to its state before any step. Its settings stay."""

    def __init__(self, optimizer: torch.optim.Optimizer) -> None:
        self._optimizer = optimizer
        # Most optimizers create their state in the first step. Some, such as Adagrad, do so in their constructor.
        own = ((key, state) for key, state in optimizer.state.items() if isinstance(state, dict))
        self._first = {key: copy.deepcopy(state) for key, state in own if state.get("step") == 0}

    def restore(self) -> None:
        states = self._optimizer.state
        for group in self._optimizer.param_groups:
            for parameter in filter(states.__contains__, group["params"]):
                if group.get("capturable") and isinstance(self._optimizer, torch.optim.Adam | torch.optim.AdamW):
                    # A captured CUDA graph keeps using these tensors.
                    for tensor in states[parameter].values():
                        tensor.zero_()
                elif parameter in self._first:
                    states[parameter] = copy.deepcopy(self._first[parameter])
                else:
                    del states[parameter]


def settings_of(optimizer: torch.optim.Optimizer) -> str:
    """An optimizer's type and its main hyperparameters, before any scheduler has changed them."""
    groups = ({**group, "lr": group.get("initial_lr", group.get("lr"))} for group in optimizer.param_groups)
    names = ("lr", "max_lr", "weight_decay", "betas", "momentum")
    each = (", ".join(f"{name}={group[name]}" for name in names if name in group) for group in groups)
    return f"{type(optimizer).__name__}({'; '.join(each)})"


def rates_of(optimizers: Sequence[torch.optim.Optimizer]) -> list[float]:
    """The learning rates, except for tensors, since reading those would wait for a GPU."""
    return [group["lr"] for one in optimizers for group in one.param_groups if isinstance(group.get("lr"), float)]
