"""A callback that makes a `transformers.Trainer` a peer, and so the trainers of TRL too."""

import math
from fractions import Fraction
from typing import Any

from transformers import TrainerCallback, TrainerControl, TrainerState, TrainingArguments

from driftless._framework import Callback, Run
from driftless._rows import stated_length, validation_rows


class DriftlessCallback(Callback, TrainerCallback):
    """Exchanges updates between the Trainer's steps, and stops it at the session's end. The Trainer loads the data.

    Its evaluations see the certified weights, and their metrics go to the session. `peer.metrics` has them pooled.
    Use it in a `with` block around `trainer.train()`, so that an exception closes it.
    """

    _loss = 0.0
    _evaluated_batches = 0

    def on_train_begin(self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **kw: Any) -> None:
        batch = args.per_device_train_batch_size * args.gradient_accumulation_steps
        loader, steps = kw["train_dataloader"], state.max_steps
        pass_steps = math.ceil((stated_length(loader) or 0) / args.gradient_accumulation_steps) or None
        run = Run(
            kw["model"],
            kw["optimizer"],
            loader,
            batch,
            steps,
            pass_steps,
            steps,
            state.global_step,
            tokenizer=kw.get("processing_class"),
        )
        peer, scheduler = self._open(run), getattr(kw["lr_scheduler"], "scheduler", kw["lr_scheduler"])
        peer.register_for_checkpointing(scheduler)
        peer._schedules.observe(scheduler, Fraction(1))
        control.should_training_stop |= not self._wait()

    def on_step_end(self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **kw: Any) -> None:
        if not self._step(self._loss):
            control.should_training_stop = True
            # The best model can only be chosen among those that were evaluated and saved.
            control.should_evaluate |= args.eval_strategy == "steps"
            control.should_save |= args.save_strategy == "steps"
        self._before_evaluation(control)

    def on_epoch_end(self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **kw: Any) -> None:
        self._before_evaluation(control)

    def _before_evaluation(self, control: TrainerControl) -> None:
        if control.should_evaluate:
            self._evaluated_batches = 0
            self._begin_validation()
            control.should_training_stop |= not self._has_step

    def on_evaluate(self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **kw: Any) -> None:
        loader, batches, self._evaluated_batches = kw.get("eval_dataloader"), self._evaluated_batches, 0
        dataset = getattr(loader, "dataset", None)
        self._report_metrics(kw["metrics"], dataset, lambda group: validation_rows(loader, batches, group.gather))

    def on_prediction_step(
        self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **kw: Any
    ) -> None:
        self._evaluated_batches += 1

    def on_step_begin(self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **kw: Any) -> None:
        self._end_validation()

    def on_log(self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **kw: Any) -> None:
        # Callbacks do not see the loss of a step, so the node shows the one that was logged last.
        self._loss = float(kw["logs"].get("loss", self._loss))

    def on_train_end(self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **kw: Any) -> None:
        self.__exit__(None, None, None)
