"""A callback that makes a `transformers.Trainer` a site of a private session."""

import os
from collections.abc import Callable, Iterator
from typing import Any

from transformers import TrainerCallback, TrainerControl, TrainerState, TrainingArguments

from driftless import _peer
from driftless._errors import DriftlessError

_Open = Callable[[Any, Any, int, int], _peer.Peer]


class DriftlessCallback(TrainerCallback):
    """Exchanges updates between the Trainer's steps, and stops it at the session's end. The Trainer loads the data.

    Use it in a `with` block around `trainer.train()`, and give the Trainer more `max_steps` than the session needs.
    """

    def __init__(self, open_peer: _Open) -> None:
        self._open_peer = open_peer
        self.peer: _peer.Peer | None = None
        self._steps: Iterator[None] = iter(())
        self._has_step = False
        self._loss = 0.0

    @classmethod
    def create(cls, name: str, **options: Any) -> "DriftlessCallback":
        """Creates a private session with the keywords of `driftless.create`, and prints its invitation."""

        def open_peer(model: Any, optimizer: Any, rows: int, batch: int) -> _peer.Peer:
            peer = _peer.create(name, model, optimizer, dataset_size=rows, batch_size=batch, private=True, **options)
            if peer.invitation:
                print(peer.invitation, flush=True)
            return peer

        return cls(open_peer)

    @classmethod
    def join(cls, invitation: str | os.PathLike[str], **options: Any) -> "DriftlessCallback":
        """Joins a private session with the keywords of `driftless.join`."""
        return cls(lambda model, optimizer, _rows, _batch: _peer.join(invitation, model, optimizer, **options))

    def __enter__(self) -> "DriftlessCallback":
        return self

    def __exit__(self, *exception: Any) -> None:
        if self.peer is not None:
            self.peer.__exit__(*exception)

    def on_train_begin(self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **kw: Any) -> None:
        rows = len(kw["train_dataloader"].dataset)
        batch = args.per_device_train_batch_size * args.gradient_accumulation_steps
        # Accelerate wraps the optimizer.
        optimizer = getattr(kw["optimizer"], "optimizer", kw["optimizer"])
        self.peer = self._open_peer(kw["model"], optimizer, rows, batch)
        if not self.peer.is_complete and self.peer.batch_size != batch:
            raise DriftlessError(f"the Trainer's batch size is {batch}, but the session's is {self.peer.batch_size}")
        self.peer.register_for_checkpointing(kw["lr_scheduler"])
        self._steps = self.peer.steps(rows)
        self._wait(control)

    def on_step_end(self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **kw: Any) -> None:
        if self.peer is not None and self._has_step:
            self.peer.step(self._loss)
            self._wait(control)

    def on_log(self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **kw: Any) -> None:
        # Callbacks do not see the loss of a step, so the node shows the one that was logged last.
        self._loss = float(kw["logs"].get("loss", self._loss))

    def on_train_end(self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **kw: Any) -> None:
        self.__exit__(None, None, None)

    def _wait(self, control: TrainerControl) -> None:
        self._has_step = next(self._steps, False) is None
        control.should_training_stop |= not self._has_step
