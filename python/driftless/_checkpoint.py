"""A script's local state: its optimizers, its model's buffers and whatever else it registers.

The trained parameters are not part of it. A script that comes back starts from the session's.
Local layers have a file of their own, so that they outlast an optimizer that is discarded.
"""

import copy
import os
import threading
from collections.abc import Sequence
from fractions import Fraction
from pathlib import Path
from typing import Any, Protocol

import torch

from driftless import _local
from driftless._errors import DriftlessError, logger
from driftless._group import Group, gathered, sharded_like
from driftless._parameters import Parameters


class Stateful(Protocol):
    """A learning rate scheduler, a GradScaler or anything else with these two methods."""

    def state_dict(self) -> Any: ...

    def load_state_dict(self, state: Any, /) -> Any: ...


class Checkpoint:
    """One file on rank 0, with whole tensors, so that a group may come back with another number of ranks."""

    def __init__(self, folder: Path, group: Group, parameters: Parameters, optimizers: Sequence[torch.optim.Optimizer]):
        self._path, self._group, self._optimizers = folder / "checkpoint.pt", group, optimizers
        self._parameters = parameters
        self.others: list[Stateful] = []
        # The height of the latest rollback after which the optimizers have started afresh.
        self.rolled_back_at = 0
        # How often the script has stepped each of its schedulers per step.
        self.paces: dict[str, Fraction] = {}
        self._writing: threading.Thread | None = None
        self._is_copied = True

    def save(self) -> None:
        """Copies the state, and writes it while training goes on. Training waits if some of it cannot be copied."""
        self.wait()
        self._is_copied = True
        state = {
            "optimizers": [self._whole_state(optimizer) for optimizer in self._optimizers],
            "buffers": {name: self._copy(buffer) for name, buffer in self._parameters.buffers().items()},
            "frozen": {name: self._copy(one) for name, one in self._parameters.changed_frozen().items()},
            "rolled_back_at": self.rolled_back_at,
            "paces": dict(self.paces),
            "others": self._copy([other.state_dict() for other in self.others]),
        }
        local = self._copy_local()
        if self._group.rank == 0:
            self._writing = threading.Thread(target=self._write, args=[state, local], name="checkpoint")
            self._writing.start()
        if not self._is_copied:
            self.wait()

    def save_local(self) -> None:
        """Writes only the local layers, and waits for that."""
        if local := self._copy_local():
            self.wait()
            _local.store(local, self._path.with_name(_local.LOCAL_FILE))

    def _copy_local(self) -> dict[str, torch.Tensor]:
        """Returns nothing on ranks above 0, or if training has diverged."""
        local = {name: self._copy(one) for name, one in self._parameters.local_state().items()}
        if self._group.rank != 0:
            return {}
        if not all(local[name].isfinite().all() for name in self._parameters.local):
            logger.warning("the local layers are not finite, so their previous checkpoint is kept")
            return {}
        return local

    def wait(self) -> None:
        """Waits until the latest checkpoint is on disk."""
        if self._writing is not None:
            self._writing.join()

    def _copy(self, value: Any) -> Any:
        value = gathered(value) if isinstance(value, torch.Tensor) else value
        if self._group.rank != 0:
            return None
        try:
            if not isinstance(value, torch.Tensor):
                return copy.deepcopy(value)
            # A subclass, such as a quantized moment, may not copy itself in `to`.
            return value.clone() if value.is_cpu else value.cpu()
        except Exception:
            # torch.save accepts more than deepcopy does, such as a loss that is still part of its graph.
            self._is_copied = False
            return value

    def _write(self, state: dict[str, Any], local: dict[str, torch.Tensor]) -> None:
        temporary = self._path.with_suffix(".tmp")
        try:
            self._path.parent.mkdir(exist_ok=True)
            if local:
                _local.store(local, self._path.with_name(_local.LOCAL_FILE))
            with temporary.open("wb") as file:
                torch.save(state, file)
                file.flush()
                os.fsync(file.fileno())
            temporary.replace(self._path)
        except Exception as error:
            temporary.unlink(missing_ok=True)
            logger.warning("cannot save %s, and the previous checkpoint is kept: %s", self._path, error)

    def load(self) -> bool:
        """Restores the state. Returns False if there is none."""
        state = self._group.lead(self._read)
        if state is None:
            return False
        try:
            for optimizer, saved in zip(self._optimizers, state["optimizers"], strict=True):
                _load_optimizer(optimizer, saved, keep_rates=not any(map(_is_scheduler, self.others)))
            with torch.no_grad():
                for name, buffer in self._parameters.buffers().items():
                    buffer.copy_(sharded_like(buffer, state["buffers"][name]))
                for name, values in state.get("frozen", {}).items():
                    tensor = self._parameters.fixed[name]
                    tensor.copy_(sharded_like(tensor, values))
            for other, saved in zip(self.others, state["others"], strict=True):
                other.load_state_dict(saved)
        except (LookupError, RuntimeError, ValueError) as error:
            raise self._unusable(error) from error
        self.rolled_back_at = state.get("rolled_back_at", 0)
        self.paces.update(state.get("paces", {}))
        return True

    def _read(self) -> Any:
        try:
            # The script wrote this file itself, and a registered object's state may be of any type.
            return torch.load(self._path, map_location="cpu", weights_only=False)
        except FileNotFoundError:
            return None
        except Exception as error:
            raise self._unusable(error) from error

    def _unusable(self, error: Exception) -> DriftlessError:
        return DriftlessError(
            f"the checkpoint is damaged, or is of another optimizer or other registered objects ({error}). "
            f"To continue with a fresh optimizer, delete {self._path}"
        )

    def _whole_state(self, optimizer: torch.optim.Optimizer) -> dict[str, Any]:
        saved = optimizer.state_dict()
        state = {index: {key: self._copy(value) for key, value in one.items()} for index, one in saved["state"].items()}
        settings = {key: self._copy(value) for key, value in saved.items() if key != "state"}
        return {**settings, "state": state, "type": type(optimizer).__name__}


def _is_scheduler(other: Stateful) -> bool:
    return hasattr(other, "optimizer")


def _load_optimizer(optimizer: torch.optim.Optimizer, saved: dict[str, Any], keep_rates: bool) -> None:
    """The script's settings stay, since its user may have changed them. Its learning rates do with `keep_rates`."""
    if (kind := saved.pop("type")) != type(optimizer).__name__:
        raise ValueError(f"it was written with {kind}")
    parameters = [tensor for group in optimizer.param_groups for tensor in group["params"]]
    for parameter, state in ((parameters[index], state) for index, state in saved["state"].items()):
        for key, value in state.items():
            if isinstance(value, torch.Tensor) and value.shape == parameter.shape and key != "step":
                state[key] = sharded_like(parameter, value)
    for group, own in zip(saved["param_groups"], optimizer.param_groups, strict=True):
        # A cyclic scheduler sets the momentum too. Other entries of a group may be an optimizer's state.
        kept = ["weight_decay", "eps", *["betas", "momentum"] * (keep_rates or "max_momentum" not in own)]
        kept += ["lr", "initial_lr", "max_lr", "min_lr"] * keep_rates
        group.update({key: own[key] for key in kept if key in own})
        if "initial_lr" in own and group.get("initial_lr") != own["initial_lr"]:
            logger.warning("the registered scheduler keeps its saved learning rate; `driftless change` can scale it")
    optimizer.load_state_dict(saved)
