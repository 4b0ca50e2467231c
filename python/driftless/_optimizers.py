"""A script's optimizers, inside the wrappers of other libraries."""

from collections.abc import Sequence

import torch
from torch import nn

Optimizers = torch.optim.Optimizer | Sequence[torch.optim.Optimizer]


def without_wrappers(model: nn.Module, optimizers: Optimizers) -> tuple[nn.Module, list[torch.optim.Optimizer]]:
    """Accelerate and Lightning wrap an optimizer, and Opacus wraps the model too."""
    listed = optimizers if isinstance(optimizers, Sequence) else [optimizers]
    inner = [getattr(one, "optimizer", one) for one in listed]
    # A session that was given Opacus's model with the original optimizer keeps the wrapper in its tensors' names.
    if any(hasattr(one, "original_optimizer") for one in inner):
        model = getattr(model, "_module", model)
    return model, [getattr(one, "original_optimizer", one) for one in inner]


def settings_of(optimizer: torch.optim.Optimizer) -> str:
    """An optimizer's type and its main hyperparameters, before any scheduler has changed them."""
    groups = ({**group, "lr": group.get("initial_lr", group.get("lr"))} for group in optimizer.param_groups)
    names = ("lr", "max_lr", "weight_decay", "betas", "momentum")
    each = (", ".join(f"{name}={group[name]}" for name in names if name in group) for group in groups)
    return f"{type(optimizer).__name__}({'; '.join(each)})"


def rates_of(optimizers: Sequence[torch.optim.Optimizer]) -> list[float]:
    """The learning rates, except for tensors, since reading those would wait for a GPU."""
    return [group["lr"] for one in optimizers for group in one.param_groups if isinstance(group.get("lr"), float)]
