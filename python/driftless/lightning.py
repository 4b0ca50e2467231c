"""A callback that makes a Lightning `Trainer` a peer."""

from typing import Any

import lightning.pytorch as lightning

from driftless._errors import DriftlessError
from driftless._framework import Callback, Run


class DriftlessCallback(Callback, lightning.Callback):
    """Exchanges updates between the Trainer's steps, and lets it run until the session's end. It loads the data."""

    _global_step = 0

    def on_train_start(self, trainer: lightning.Trainer, pl_module: lightning.LightningModule) -> None:
        loader: Any = trainer.train_dataloader
        if getattr(loader, "batch_size", None) is None:
            raise DriftlessError("this needs one DataLoader with a batch_size")
        batch, steps = loader.batch_size * trainer.accumulate_grad_batches, trainer.estimated_stepping_batches
        samples = int(steps) * batch * trainer.world_size if 0 < steps < float("inf") else None
        peer = self._open(Run(pl_module, trainer.optimizers, loader, batch, samples))
        for config in trainer.lr_scheduler_configs if peer.total_steps else []:
            length = steps if config.interval == "step" else trainer.max_epochs or 0
            if not config.reduce_on_plateau and 0 < length < float("inf"):
                peer.schedule(config.scheduler, int(length) // config.frequency)
        if peer.total_steps:
            trainer.fit_loop.max_epochs = trainer.fit_loop.epoch_loop.max_steps = -1
        # Its workers have fetched the first batches in the order from before the session's seed.
        iter(trainer.fit_loop._data_fetcher or ())
        self._global_step = trainer.global_step
        trainer.should_stop |= not self._wait()

    def on_train_batch_end(
        self, trainer: lightning.Trainer, pl_module: Any, outputs: Any, batch: Any, batch_idx: int
    ) -> None:
        if trainer.global_step != self._global_step:
            self._global_step = trainer.global_step
            loss = (outputs or {}).get("loss", 0.0) * trainer.accumulate_grad_batches
            trainer.should_stop |= not self._step(loss)

    def on_validation_start(self, trainer: lightning.Trainer, pl_module: lightning.LightningModule) -> None:
        if self._has_step:
            self._begin_validation()
            trainer.should_stop |= not self._has_step

    def on_validation_end(self, trainer: lightning.Trainer, pl_module: lightning.LightningModule) -> None:
        self._report_metrics(trainer.callback_metrics, getattr(trainer.val_dataloaders, "dataset", None))

    def on_train_batch_start(self, trainer: lightning.Trainer, pl_module: Any, batch: Any, batch_idx: int) -> None:
        self._end_validation()

    def on_train_end(self, trainer: lightning.Trainer, pl_module: lightning.LightningModule) -> None:
        self.__exit__(None, None, None)

    def on_exception(self, trainer: lightning.Trainer, pl_module: Any, exception: BaseException) -> None:
        self.__exit__(type(exception), exception, None)
