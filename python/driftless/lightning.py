"""A callback that makes a Lightning `Trainer` a peer."""

from collections import Counter
from typing import Any

import lightning.pytorch as lightning
from lightning.pytorch.utilities import CombinedLoader

from driftless._errors import DriftlessError
from driftless._framework import Callback, Run
from driftless._rows import validation_rows


class DriftlessCallback(Callback, lightning.Callback):
    """Exchanges updates between the Trainer's steps, and lets it run until the session's end. It loads the data."""

    _global_step = 0
    _counted_loader: object = None
    # How many batches of each loader the current validation has taken.
    _validated_batches: Counter[int]

    def on_train_start(self, trainer: lightning.Trainer, pl_module: lightning.LightningModule) -> None:
        loader: Any = trainer.train_dataloader
        if getattr(loader, "batch_size", None) is None:
            raise DriftlessError("this needs one DataLoader with a batch_size")
        batch, steps = loader.batch_size * trainer.accumulate_grad_batches, trainer.estimated_stepping_batches
        samples = int(steps) * batch * trainer.world_size if 0 < steps < float("inf") else None
        counts_epochs = trainer.max_steps < 0
        peer = self._open(Run(pl_module, trainer.optimizers, loader, batch, samples, _limit(trainer), counts_epochs))
        self._counted_loader = loader
        for config in trainer.lr_scheduler_configs if peer._total_steps else []:
            length = steps if config.interval == "step" else trainer.max_epochs or 0
            if not config.reduce_on_plateau and 0 < length < float("inf"):
                peer.schedule(config.scheduler, int(length) // config.frequency)
        if peer._total_steps:
            trainer.fit_loop.max_epochs = trainer.fit_loop.epoch_loop.max_steps = -1
        # Its workers have fetched the first batches in the order from before the session's seed.
        iter(trainer.fit_loop._data_fetcher or ())
        self._global_step = trainer.global_step
        trainer.should_stop |= not self._wait()

    def on_train_epoch_start(self, trainer: lightning.Trainer, pl_module: lightning.LightningModule) -> None:
        if self.peer is not None and self.peer._is_site and trainer.train_dataloader is not self._counted_loader:
            self._counted_loader = loader = trainer.train_dataloader
            self.peer._check_rows(self.peer._count_rows(loader, _limit(trainer), self.peer._rows))

    def on_train_batch_end(
        self, trainer: lightning.Trainer, pl_module: Any, outputs: Any, batch: Any, batch_idx: int
    ) -> None:
        if trainer.global_step != self._global_step:
            self._global_step = trainer.global_step
            loss = (outputs or {}).get("loss", 0.0) * trainer.accumulate_grad_batches
            trainer.should_stop |= not self._step(loss)

    def on_validation_start(self, trainer: lightning.Trainer, pl_module: lightning.LightningModule) -> None:
        self._validated_batches = Counter()
        had_step = self._has_step
        self._begin_validation()
        trainer.should_stop |= had_step and not self._has_step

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


def _limit(trainer: lightning.Trainer) -> int | None:
    """The batches of an epoch, after limit_train_batches, overfit_batches and fast_dev_run."""
    return int(trainer.num_training_batches) if trainer.num_training_batches < float("inf") else None
