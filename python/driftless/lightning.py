"""A callback that makes a Lightning `Trainer` a peer."""

import math
from collections import Counter
from fractions import Fraction
from functools import partial
from typing import Any

import lightning.pytorch as lightning
from lightning.pytorch.callbacks import GradientAccumulationScheduler
from lightning.pytorch.utilities import CombinedLoader

from driftless._errors import DriftlessError
from driftless._framework import Callback, Run
from driftless._rows import validation_rows
from driftless._schedules import Position


class DriftlessCallback(Callback, lightning.Callback):
    """Exchanges updates between the Trainer's steps, and lets it run until the session's end. It loads the data.

    The trainer's `current_epoch` follows the session, so with several peers it may repeat or skip numbers.
    """

    _run: Run
    _accumulated = 1
    # The epochs that this run has finished, and whether the latest one's number comes again.
    _passes, _is_repeating = 0, False
    _counted_loader: object = None
    # How many batches of each loader the current validation has taken.
    _validated_batches: Counter[int]

    def on_train_start(self, trainer: lightning.Trainer, pl_module: lightning.LightningModule) -> None:
        _check_settings(trainer, pl_module)
        self._counted_loader, self._accumulated = trainer.train_dataloader, trainer.accumulate_grad_batches
        self._run, self._passes, self._is_repeating = _run_of(trainer, pl_module), 0, False
        peer = self._open(self._run)
        for config in trainer.lr_scheduler_configs if pl_module.automatic_optimization else []:
            if config.interval == "step" and (plan := _accumulation_plan(trainer)) and self._run.batches:
                steps_at = partial(_scheduler_steps, plan, self._run.batches, config.frequency)
                peer._schedules.prescribe(config.scheduler, steps_at)
            elif steps := 1 if config.interval == "step" else self._run.pass_steps:
                peer._schedules.observe(config.scheduler, Fraction(1, steps * config.frequency))
        if self._is_reseeded:
            # Its workers have fetched the first batches in the earlier order.
            iter(trainer.fit_loop._data_fetcher or ())
        self._stop_unless(self._wait(), trainer)
        self._follow_epoch(trainer)

    def _stop_unless(self, goes_on: bool, trainer: lightning.Trainer) -> None:
        if not goes_on:
            trainer.should_stop, trainer.fit_loop.min_epochs, trainer.fit_loop.epoch_loop.min_steps = True, 0, None

    def on_train_epoch_start(self, trainer: lightning.Trainer, pl_module: lightning.LightningModule) -> None:
        if self.peer is None or not self._has_step:
            return
        epochs = _epochs(trainer)
        epochs.completed = epochs.processed
        if self._is_repeating and epochs.processed == 0:
            # Lightning begins a new pass over the loader only after its first epoch.
            iter(trainer.fit_loop._data_fetcher or ())
        if trainer.train_dataloader is not self._counted_loader:
            self._counted_loader = loader = trainer.train_dataloader
            if self.peer._is_site:
                self.peer._check_rows(self.peer._count_rows(loader, _limit(trainer), self.peer._rows))
            if self._run.steps and not self._run.max_steps and _limit(trainer) != self._run.batches:
                raise DriftlessError("this epoch has another length than the first; give the trainer max_steps")

    def on_train_epoch_end(self, trainer: lightning.Trainer, pl_module: lightning.LightningModule) -> None:
        self._passes, self._is_repeating = self._passes + 1, True
        self._follow_epoch(trainer)

    def _follow_epoch(self, trainer: lightning.Trainer) -> None:
        if self.peer is not None and self.peer._position and self._run.pass_steps and self._has_step:
            lead = self.peer._position.lead(Fraction(1, self._run.pass_steps))
            last = trainer.max_epochs - 1 if trainer.max_epochs and trainer.max_epochs > 0 else math.inf
            _epochs(trainer).processed = int(max(0, min(self._passes + lead, last)))

    def on_train_batch_end(
        self, trainer: lightning.Trainer, pl_module: Any, outputs: Any, batch: Any, batch_idx: int
    ) -> None:
        if (batch_idx + 1) % self._accumulated == 0 or trainer.fit_loop.epoch_loop._num_ready_batches_reached():
            loss = (outputs or {}).get("loss", 0.0) * trainer.accumulate_grad_batches
            self._stop_unless(self._step(loss), trainer)

    def on_validation_start(self, trainer: lightning.Trainer, pl_module: lightning.LightningModule) -> None:
        self._validated_batches = Counter()
        had_step = self._has_step
        self._begin_validation()
        self._stop_unless(self._has_step or not had_step, trainer)

    def on_validation_batch_end(
        self,
        trainer: lightning.Trainer,
        pl_module: Any,
        outputs: Any,
        batch: Any,
        batch_idx: int,
        dataloader_idx: int = 0,
    ) -> None:
        self._validated_batches[dataloader_idx] += 1

    def on_validation_end(self, trainer: lightning.Trainer, pl_module: lightning.LightningModule) -> None:
        def count_rows(_: object) -> int:
            """A logged metric may be about any one of the loaders, and about this rank alone."""
            loaders = CombinedLoader(trainer.val_dataloaders).flattened
            return min(validation_rows(one, self._validated_batches[at]) for at, one in enumerate(loaders))

        self._report_metrics(trainer.callback_metrics, getattr(trainer.val_dataloaders, "dataset", None), count_rows)

    def on_train_batch_start(self, trainer: lightning.Trainer, pl_module: Any, batch: Any, batch_idx: int) -> None:
        self._end_validation()

    def on_train_end(self, trainer: lightning.Trainer, pl_module: lightning.LightningModule) -> None:
        self.__exit__(None, None, None)

    def on_exception(self, trainer: lightning.Trainer, pl_module: Any, exception: BaseException) -> None:
        self.__exit__(type(exception), exception, None)


def _accumulation_plan(trainer: lightning.Trainer) -> GradientAccumulationScheduler | None:
    callbacks = trainer.callbacks  # type: ignore[attr-defined]
    return next((one for one in callbacks if isinstance(one, GradientAccumulationScheduler)), None)


def _scheduler_steps(plan: GradientAccumulationScheduler, batches: int, frequency: int, at: Position) -> int:
    """The steps that the script alone has taken at this position, if an epoch has this many `batches`."""
    epoch, rest = divmod(min(math.floor(at.share * at.length), at.length - 1), batches)
    earlier = sum(math.ceil(batches / plan.get_accumulate_grad_batches(one)) for one in range(epoch))
    return (earlier + rest // plan.get_accumulate_grad_batches(epoch)) // frequency


def _check_settings(trainer: lightning.Trainer, module: lightning.LightningModule) -> None:
    if getattr(trainer.train_dataloader, "batch_size", None) is None:
        raise DriftlessError("this needs one DataLoader with a batch_size")
    callbacks = trainer.callbacks  # type: ignore[attr-defined]
    for kind in (kind for one in callbacks for kind in type(one).__mro__ if kind.__name__.endswith("WeightAveraging")):
        raise DriftlessError(
            f"{kind.__name__} would replace the session's result by this peer's own average; leave it out, or average "
            "a copy of the model"
        )
    if trainer.max_steps > 0 and (_accumulation_plan(trainer) or not module.automatic_optimization):
        raise DriftlessError(
            "with manual optimization or a changing accumulation, max_steps does not say how many batches are trained "
            "on; give max_epochs instead, and limit_train_batches for shorter ones"
        )


def _run_of(trainer: lightning.Trainer, module: lightning.LightningModule) -> Run:
    loader: Any = trainer.train_dataloader
    steps, batches, accumulated = trainer.estimated_stepping_batches, _limit(trainer), trainer.accumulate_grad_batches
    return Run(
        module,
        trainer.optimizers,
        loader,
        batch=loader.batch_size * accumulated,
        steps=int(steps) if 0 < steps < math.inf else None,
        pass_steps=batches and math.ceil(batches / accumulated),
        max_steps=trainer.max_steps if trainer.max_steps > 0 else None,
        resumed_at=trainer.global_step,
        batches=batches,
    )


def _epochs(trainer: lightning.Trainer) -> Any:
    """Lightning stops by the `processed` ones, and shows the `completed` ones."""
    return trainer.fit_loop.epoch_progress.current


def _limit(trainer: lightning.Trainer) -> int | None:
    """The batches of an epoch, after limit_train_batches, overfit_batches and fast_dev_run."""
    return int(trainer.num_training_batches) if trainer.num_training_batches < float("inf") else None
