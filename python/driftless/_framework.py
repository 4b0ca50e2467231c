"""What the callbacks have in common. Their framework runs the loop and loads the data."""

import contextlib
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sized
from dataclasses import dataclass
from functools import cached_property
from typing import Any, TypeVar

import torch
from torch import nn

from driftless import _peer
from driftless._errors import DriftlessError
from driftless._group import Group
from driftless._optimizers import Optimizers
from driftless._rows import training_rows
from driftless._validation import Report

Self = TypeVar("Self", bound="Callback")
# The usual names of validation metrics, such as eval_loss or val/acc.
_METRIC = "(eval|val|valid|validation)[_/.-]?({})(_epoch)?"


@dataclass(frozen=True)
class Run:
    """What a framework is about to train."""

    model: nn.Module
    optimizers: Optimizers
    loader: Any
    # The samples of one optimizer step on one rank.
    batch: int
    # The steps of its whole run and of one pass over the loader, if those have an end.
    steps: int | None
    pass_steps: int | None
    # The most steps that it can take, and those that it has taken before a checkpoint of its own.
    max_steps: int | None
    resumed_at: int
    # The batches of one epoch, if the framework limits them.
    batches: int | None = None
    tokenizer: Any = None

    @property
    def samples(self) -> int | None:
        return self.steps and self.steps * self.batch * Group().size

    @cached_property
    def counted_rows(self) -> int | None:
        """A lone site has the session's length only if it then states the same rows."""
        return training_rows(self.loader, self.batches, self.samples, Group().gather)

    @property
    def rows(self) -> int | None:
        """The dataset's length, which a stream does not have."""
        dataset = getattr(self.loader, "dataset", None)
        is_stream = isinstance(dataset, torch.utils.data.IterableDataset) or not hasattr(dataset, "__len__")
        return None if is_stream else len(dataset)  # type: ignore[arg-type]


class Callback:
    """Exchanges updates between a framework's steps."""

    def __init__(self, open_peer: Callable[[Run], _peer.Peer], metrics: Iterable[str] = ()) -> None:
        self._open_peer = open_peer
        self._metric_names = {metrics} if isinstance(metrics, str) else set(metrics)
        self.peer: _peer.Peer | None = None
        self._steps: Iterator[object] = iter(())
        self._has_step = self._is_reseeded = False
        self._max_steps: int | None = None
        self._validation = contextlib.ExitStack()
        self._report: Report | None = None

    @classmethod
    def create(
        cls: type[Self], name: str, *, private: bool = True, metrics: Iterable[str] = (), **options: Any
    ) -> Self:
        """Creates a session with the keywords of `driftless.create`, and prints its invitation.

        Each site has its own dataset, unless `private=False`. By default the session is as long as the trainer's run.
        `metrics` names those to report besides the loss and the accuracy, such as "dice" for val_dice.
        """

        def open_peer(run: Run) -> _peer.Peer:
            given = {"dataset_size": run.rows or run.samples, **options}
            if given["dataset_size"] is None or (run.rows is None and not private):
                raise DriftlessError("a streaming dataset needs private=True, and max_steps or dataset_size")
            per_pass = (run.pass_steps or 0) * run.batch * Group().size
            if given.get("epochs") is None:
                given["_counts_epochs"] = bool(not run.max_steps and run.rows and run.steps) and "stop_at" not in given
                given.setdefault("stop_at", run.samples)
                if private and given["_counts_epochs"] and "dataset_size" not in options:
                    given["_counted_rows"] = run.counted_rows
            elif run.rows and per_pass >= run.rows + run.batch * Group().size:
                # The sampler makes several samples of each row.
                given["stop_at"] = given.pop("epochs") * per_pass
            peer = _peer.create(name, run.model, run.optimizers, batch_size=run.batch, private=private, **given)
            if peer.invitation:
                print(peer.invitation, flush=True)
            return peer

        return cls(open_peer, metrics)

    @classmethod
    def join(
        cls: type[Self], invitation: str | os.PathLike[str], *, metrics: Iterable[str] = (), **options: Any
    ) -> Self:
        """Joins a session with the keywords of `driftless.join`, and `metrics` as in `create`."""
        return cls(lambda run: _peer.join(invitation, run.model, run.optimizers, **options), metrics)

    def __enter__(self: Self) -> Self:
        return self

    def __exit__(self, *exception: Any) -> None:
        if self.peer is not None:
            self.peer.__exit__(*exception)
        self._end_validation()

    def _open(self, run: Run) -> _peer.Peer:
        self.peer = peer = self._open_peer(run)
        peer._member.validates_end = True
        if not peer.is_complete and peer.batch_size != run.batch:
            raise DriftlessError(f"this trainer's batch size is {run.batch}, but the session's is {peer.batch_size}")
        is_shared = peer._member.description.get("samples") is not None
        if is_shared:
            peer._length(run.loader.dataset)
        peer._compare_data(getattr(run.loader, "dataset", None), run.tokenizer)
        if run.resumed_at and peer._member.is_first_run:
            raise DriftlessError(
                f"this session cannot begin at step {run.resumed_at}; load the weights of the trainer's checkpoint, "
                "and leave the checkpoint out"
            )
        self._max_steps, peer._own_length = run.max_steps, run.steps
        if run.max_steps and peer._total_steps:
            peer._max_taken = run.max_steps - run.resumed_at
        self._check_length(peer)
        self._is_reseeded = not peer._keeps_order and peer._reseed(run.loader)
        if not peer._keeps_order and not self._is_reseeded:
            if is_shared:
                raise DriftlessError(
                    "all peers would train on the same batches; shuffle the data, as with shuffle=True"
                )
            peer._warn("the data is not shuffled, so sites with the same data, and a restart, repeat the same batches")
        rows = run.rows or 1
        if peer._is_site:
            rows = vars(run).get("counted_rows") or peer._count_rows(run.loader, run.batches, run.samples)
        self._steps = peer._paced(rows)
        return peer

    def _check_length(self, peer: _peer.Peer) -> None:
        if self._max_steps and (total := peer._total_steps or 0) > self._max_steps and not peer._was_complete:
            raise DriftlessError(
                f"this trainer stops after {self._max_steps} steps, and would miss the end of the session; run it with "
                f"max_steps={total}"
            )

    def _wait(self) -> bool:
        """Waits until the session wants another step. Returns False once it has ended."""
        self._has_step = next(self._steps, None) is not None
        if self.peer is not None and self._has_step:
            # The end of a private session can move when a site adds its rows.
            self._check_length(self.peer)
        return self._has_step

    def _step(self, loss: torch.Tensor | float) -> bool:
        self._end_validation()
        if self.peer is not None and self._has_step:
            self.peer.step(loss)
        return self._wait()

    def _begin_validation(self) -> None:
        """The model keeps the certified weights until the next step, so that the framework also saves those."""
        if self.peer is not None and self._report is None and (self._has_step or self.peer._member.is_listened_to):
            self._report = self._validation.enter_context(self.peer.validate())
            self._has_step &= not self.peer._is_closed

    def _end_validation(self) -> None:
        self._report = None
        self._validation.close()

    def _report_metrics(self, metrics: Mapping[str, Any], dataset: object, count_rows: Callable[[Group], int]) -> None:
        """A site's metrics are about the rows that `count_rows` finds, and other peers' about the whole `dataset`."""
        if self.peer is None or self._report is None:
            return

        def metric(name: str) -> float | None:
            values = (value for key, value in metrics.items() if re.fullmatch(_METRIC.format(name), key, re.IGNORECASE))
            return next(map(float, values), None)

        loss, accuracy = metric("loss"), metric("acc|accuracy")
        if loss is None:
            self.peer._warn("no metric has a name such as val_loss or eval_loss, so the session gets none")
            return
        if self.peer._member.description.get("samples") is None:
            # Metrics about an unknown number of rows count as those of one, and so stay at the site.
            samples = max(1, count_rows(self.peer._member.group))
        else:
            samples = max(1, len(dataset)) if isinstance(dataset, Sized) else 1
        named = {}
        for name in self._metric_names | {self.peer._member.description.get("best_metric") or "loss"}:
            if name not in ("loss", "accuracy"):
                # It may be given with its prefix.
                value = metrics.get(name) if re.fullmatch(_METRIC.format(".+"), name) else None
                if (value := metric(re.escape(name)) if value is None else value) is None:
                    raise DriftlessError(
                        f"no validation metric is called {name!r}; log one as val_{name} or eval_{name}"
                    )
                named[name] = value
        accuracy = accuracy if accuracy is not None and 0 <= accuracy <= 1 else None
        self._report(loss, samples=samples, accuracy=accuracy, **named)
