"""Seeded training scripts that run with and without Driftless, and record what they train on."""

import contextlib
import itertools
import math
import random
from dataclasses import dataclass, field

import lightning
import torch
import transformers
from lightning.pytorch import callbacks
from torch import nn
from torch.optim import lr_scheduler
from torch.utils.data import DataLoader, SubsetRandomSampler, WeightedRandomSampler

import driftless
import driftless.callback
import driftless.lightning

SCHEDULERS = {
    "cosine": lambda optimizer, n: lr_scheduler.CosineAnnealingLR(optimizer, n),
    "one cycle": lambda optimizer, n: lr_scheduler.OneCycleLR(optimizer, 0.01, total_steps=n + 1),
    "stairs": lambda optimizer, n: lr_scheduler.StepLR(optimizer, max(1, n // 3), 0.3),
    "linear": lambda optimizer, n: lr_scheduler.LambdaLR(optimizer, lambda step: 1 - step / n),
    "sequence": lambda optimizer, n: lr_scheduler.SequentialLR(
        optimizer,
        [lr_scheduler.LinearLR(optimizer, 0.1, 1, n // 4 + 1), lr_scheduler.ExponentialLR(optimizer, 0.05 ** (1 / n))],
        [n // 4 + 1],
    ),
    "chain": lambda optimizer, n: lr_scheduler.ChainedScheduler(
        [lr_scheduler.ExponentialLR(optimizer, 0.1 ** (1 / n)), lr_scheduler.StepLR(optimizer, n // 2 + 1, 0.5)]
    ),
}


class Settings:
    """A script, and how it is run: by a lone peer, twice, or by two peers with one dataset or with their own."""

    def __init__(self, seed):
        rng = random.Random(seed)
        self.seed, self.kind = seed, rng.choice(["steps", "loader", *["trainer"] * 2, *["lightning"] * 4, "grpo"])
        self.peers = rng.choice(["lone", "lone", "resumed", "shared", "sites"])
        self.is_private = self.peers == "sites" or (self.peers != "shared" and rng.random() < 0.6)
        self.batch, self.epochs, self.accumulated = rng.choice([4, 8, 16]), rng.randint(4, 6), rng.choice([1, 1, 2, 3])
        # The batches of `peer.loader` are always full.
        self.rows = self.batch * rng.randint(9, 15) + rng.randrange(self.batch) * (self.kind != "loader")
        self.other_rows = int(self.rows * rng.choice([0.5, 1, 2])) if self.peers == "sites" else self.rows
        self.scheduler, self.is_per_epoch = rng.choice(list(SCHEDULERS)), rng.random() < 0.4
        self.max_steps = rng.choice([None, None, rng.randint(30, 50)])
        self.sampler = rng.choice(["shuffle", "shuffle", "drop last", "weighted", "subset", "in order"])
        self.is_registered, self.is_manual, self.has_two_optimizers = (rng.random() < 0.35 for _ in range(3))
        self.extra = rng.choice([None, None, None, "min epochs", "limit", "accumulation", "average", "validation"])
        if self.kind == "grpo":
            self.batch, self.accumulated, self.rows, self.other_rows, self.epochs = 16, 1, 24, 24, 4
        if self.kind == "lightning" and (self.is_manual or self.extra == "accumulation"):
            self.accumulated, self.is_manual = 1, self.is_manual and self.extra != "accumulation"

    def __repr__(self):
        return repr(vars(self))


class InterruptedRunError(Exception):
    pass


@dataclass
class Record:
    """The rows, the learning rate and the session's progress of each batch."""

    interrupted_at: float = math.inf
    batches: list = field(default_factory=list)
    rates: list = field(default_factory=list)
    progress: list = field(default_factory=list)
    weights: list | None = None
    is_complete: bool = False
    refusal: str | None = None

    def add(self, rows, optimizer, peer):
        if len(self.batches) == self.interrupted_at:
            raise InterruptedRunError
        self.batches.append(rows)
        self.rates.append(optimizer.param_groups[0]["lr"])
        self.progress.append(peer and peer._progress)


def dataset(rows):
    x = torch.randn(rows, 4, generator=torch.Generator().manual_seed(rows))
    return [{"x": one, "labels": one.sum(), "row": row} for row, one in enumerate(x)]


def loader_of(settings, rows):
    options = {
        "shuffle": {"shuffle": True},
        "drop last": {"shuffle": True, "drop_last": True},
        "weighted": {"sampler": WeightedRandomSampler([1 + row % 3 for row in range(rows)], rows)},
        "subset": {"sampler": SubsetRandomSampler(range(rows - settings.batch))},
        "in order": {},
    }
    return DataLoader(dataset(rows), settings.batch, **options[settings.sampler])


def error_of(model, batch):
    return (model(batch["x"]).flatten() - batch["labels"]).square().mean()


def plain_loop(settings, rows, record, session):
    """Its length is a constant of the script, or follows from `peer.loader`."""
    model, own = nn.Linear(4, 1), loader_of(settings, rows)
    optimizers = [torch.optim.Adam([one], 0.01) for one in model.parameters()]
    optimizers = optimizers if settings.has_two_optimizers else [torch.optim.Adam(model.parameters(), 0.01)]
    steps, peer = settings.max_steps or 45, None
    length = {"epochs": settings.epochs} if settings.kind == "loader" else {"stop_at": steps * settings.batch}
    if session and "invitation" in session:
        peer = driftless.join(model=model, optimizer=optimizers, **session)
    elif session:
        peer = driftless.create(
            "t", model, optimizers, dataset_size=rows, batch_size=settings.batch, **length, **session
        )
        print(peer.invitation, flush=True)
    if settings.kind == "loader":
        own = DataLoader(own.dataset, settings.batch, shuffle=True)
        loader = peer.loader(own) if peer else own
        passes, calls = [loader] * settings.epochs, settings.epochs * (1 if settings.is_per_epoch else len(loader))
    else:
        endless = (batch for _ in itertools.count() for batch in own)
        passes, calls = [(next(endless) for _ in (peer.steps(own) if peer else range(steps)))], steps
    is_per_epoch = settings.is_per_epoch and settings.kind == "loader"
    schedulers = [SCHEDULERS[settings.scheduler](one, calls) for one in optimizers]
    with peer or contextlib.nullcontext():
        for scheduler in schedulers if peer and settings.is_registered else ():
            peer.schedule(scheduler, calls)
        for batches in passes:
            for batch in batches:
                record.add(batch["row"].tolist(), optimizers[-1], peer)
                model.zero_grad()
                (loss := error_of(model, batch)).backward()
                for one in [*optimizers, *schedulers * (not is_per_epoch)]:
                    one.step()
                if peer:
                    peer.step(loss)
            for scheduler in schedulers * is_per_epoch:
                scheduler.step()
    return model, peer


def callback_of(module, session):
    if not session:
        return None
    kind = module.DriftlessCallback
    return kind.join(**session) if "invitation" in session else kind.create("t", **session)


def arguments_of(settings):
    kind = {"cosine": "cosine", "stairs": "constant_with_warmup", "chain": "inverse_sqrt"}
    return {
        "output_dir": "out",
        "per_device_train_batch_size": settings.batch,
        "gradient_accumulation_steps": settings.accumulated,
        "num_train_epochs": settings.epochs,
        "max_steps": settings.max_steps or -1,
        "lr_scheduler_type": kind.get(settings.scheduler, "linear"),
        "warmup_steps": 3,
        "learning_rate": 0.01,
        "dataloader_drop_last": settings.sampler == "drop last",
        "save_strategy": "no",
        "disable_tqdm": True,
        "use_cpu": True,
    }


def train_with(trainer, callback):
    if callback:
        trainer.add_callback(callback)
    with callback or contextlib.nullcontext():
        trainer.train()
    return trainer.model, callback and callback.peer


def transformers_trainer(settings, rows, record, session):
    class Model(nn.Linear):
        def forward(self, x, labels, row):
            if self.training:
                record.add(row.tolist(), trainer.optimizer, callback and callback.peer)
            return {"loss": (super().forward(x).flatten() - labels).square().mean()}

    callback, evaluation = callback_of(driftless.callback, session), {"eval_strategy": "epoch"}
    arguments = transformers.TrainingArguments(**arguments_of(settings), **evaluation if settings.extra else {})
    trainer = transformers.Trainer(Model(4, 1), arguments, train_dataset=dataset(rows), eval_dataset=dataset(20))
    return train_with(trainer, callback)


def grpo_trainer(settings, rows, record, session):
    import datasets
    import trl
    from tokenizers import Tokenizer, models

    def reward(prompts, completions, **_):
        record.add(prompts, trainer.optimizer, callback and callback.peer)
        return [float(one.count("7")) for one in completions]

    words = Tokenizer(models.WordLevel({f"w{number}": number for number in range(32)}, unk_token="w0"))
    tokenizer = transformers.PreTrainedTokenizerFast(tokenizer_object=words, pad_token="w0", eos_token="w1")
    sizes = {"hidden_size": 8, "intermediate_size": 8, "num_hidden_layers": 1, "num_attention_heads": 1}
    transformers.LlamaForCausalLM(transformers.LlamaConfig(vocab_size=32, **sizes)).save_pretrained("base")
    options = {"num_generations": 4, "max_completion_length": 2, "bf16": False, "gradient_checkpointing": False}
    prompts = datasets.Dataset.from_dict({"prompt": [f"w{row + 2}" for row in range(rows)]})
    callback, arguments = callback_of(driftless.callback, session), trl.GRPOConfig(**arguments_of(settings), **options)
    trainer = trl.GRPOTrainer("base", reward, arguments, train_dataset=prompts, processing_class=tokenizer)
    return train_with(trainer, callback)


class Module(lightning.LightningModule):
    def __init__(self, settings, record, callback):
        super().__init__()
        self.layer, self.automatic_optimization = nn.Linear(4, 1), not settings.is_manual
        self.settings, self.record, self.callback = settings, record, callback

    def configure_optimizers(self):
        settings, trainer = self.settings, self.trainer
        parts = [[one] for one in self.parameters()] if settings.is_manual and settings.has_two_optimizers else None
        optimizers = [torch.optim.Adam(part, 0.01) for part in parts or [self.parameters()]]
        trainer.fit_loop.setup_data()
        steps = trainer.estimated_stepping_batches
        calls = math.ceil(steps / math.ceil(trainer.num_training_batches / settings.accumulated))
        interval, calls = ("epoch", calls) if settings.is_per_epoch else ("step", steps)
        make = SCHEDULERS[settings.scheduler]
        return optimizers, [{"scheduler": make(one, calls), "interval": interval} for one in optimizers]

    def step_schedulers(self, is_per_epoch):
        if self.settings.is_manual and self.settings.is_per_epoch == is_per_epoch:
            for config in self.trainer.lr_scheduler_configs:
                config.scheduler.step()

    def on_train_batch_start(self, batch, _):
        self.record.add(batch["row"].tolist(), self.trainer.optimizers[-1], self.callback and self.callback.peer)

    def training_step(self, batch):
        loss = error_of(self.layer, batch)
        if self.settings.is_manual:
            self.zero_grad()
            self.manual_backward(loss)
            for optimizer in self.trainer.strategy._lightning_optimizers:
                optimizer.step()
        self.step_schedulers(is_per_epoch=False)
        return loss

    def on_train_epoch_end(self):
        self.step_schedulers(is_per_epoch=True)

    def validation_step(self, batch):
        self.log("val_loss", error_of(self.layer, batch), batch_size=len(batch["x"]))


def lightning_trainer(settings, rows, record, session):
    callback = callback_of(driftless.lightning, session)
    module, others = (
        Module(settings, record, callback),
        {
            "accumulation": [callbacks.GradientAccumulationScheduler({0: 1, 2: 3})],
            "average": [callbacks.WeightAveraging()],
        },
    )
    options = {"min epochs": {"min_epochs": settings.epochs}, "limit": {"limit_train_batches": 0.7}}
    length = {"max_steps": settings.max_steps} if settings.max_steps else {"max_epochs": settings.epochs}
    trainer = lightning.Trainer(
        callbacks=[callback] * bool(callback) + others.get(settings.extra, []),
        accumulate_grad_batches=settings.accumulated,
        **{"logger": False, "enable_checkpointing": False, "enable_progress_bar": False, "enable_model_summary": False},
        **length | options.get(settings.extra, {}),
    )
    validation = DataLoader(dataset(20), 10) if settings.extra == "validation" else None
    trainer.fit(module, loader_of(settings, rows), validation)
    return module, callback and callback.peer


SCRIPTS = {"trainer": transformers_trainer, "grpo": grpo_trainer, "lightning": lightning_trainer}


def run(settings, rows, session=None, interrupted_at=math.inf):
    """`session` has the keywords of `create`, or those of `join` with an invitation."""
    record = Record(interrupted_at)
    transformers.set_seed(settings.seed)
    try:
        model, peer = SCRIPTS.get(settings.kind, plain_loop)(settings, rows, record, session)
        record.weights = nn.utils.parameters_to_vector(model.parameters()).tolist()
        record.is_complete = peer is None or (peer.is_complete and peer.digest is not None)
    except driftless.DriftlessError as error:
        record.refusal = str(error)
    except InterruptedRunError:
        pass
    return record
