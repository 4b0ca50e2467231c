"""A site's weight and rules count the distinct rows that its loaders draw."""

import itertools
import random

import numpy as np
import pytest
import torch
from helpers import command, contributions, create, linear, regression, train
from test_frameworks import trainer_of
from torch import nn
from torch.utils.data import (
    BatchSampler,
    ConcatDataset,
    DataLoader,
    DistributedSampler,
    IterableDataset,
    RandomSampler,
    Subset,
    SubsetRandomSampler,
    WeightedRandomSampler,
)

from driftless import DriftlessError
from driftless._member import Member
from driftless._rows import dataset_rows, stated_rows, training_rows, validation_rows

DATA = regression(400)


def drawing(sampler, **options):
    return DataLoader(DATA, 8, sampler=sampler, **options)


class Stream(IterableDataset):
    def __init__(self, rows):
        self.rows = rows

    def __iter__(self):
        return (DATA[at] for at in self.rows())


class SizedStream(Stream):
    def __len__(self):
        return 400


class Endless:
    def __iter__(self):
        return itertools.cycle([5, 6, 7])


LOADERS = {
    "shuffled": (DataLoader(DATA, 8, shuffle=True), None, 400),
    "subset": (drawing(SubsetRandomSampler(range(160))), None, 160),
    "tensor of indices": (drawing(SubsetRandomSampler(torch.tensor([1, 1, 399, -1]))), None, 2),
    "zero weights": (drawing(WeightedRandomSampler([1] * 3 + [0] * 397, 400)), None, 3),
    "tiny weights": (drawing(WeightedRandomSampler([1] * 3 + [1e-15] * 397, 400)), None, 3),
    "replacement": (drawing(RandomSampler(DATA, replacement=True)), None, 400),
    "batch sampler": (DataLoader(DATA, batch_sampler=[[0, 1], [1, 2]]), None, 3),
    "batches as keys": (DataLoader(DATA, None, sampler=BatchSampler(range(20), 8, False)), None, 20),
    "names as keys": (DataLoader(dict.fromkeys("abcd"), 2, sampler=list("abab")), None, 2),
    "endless sampler": (drawing(Endless()), None, 3),
    "one shard": (drawing(DistributedSampler(DATA, 50, 0, shuffle=False)), None, 8),
    "a new shard each epoch": (drawing(DistributedSampler(DATA, 2, 0)), None, 400),
    "drop_last": (drawing(range(15), drop_last=True), None, 8),
    "limited": (DataLoader(DATA, 8), 2, 16),
    "limited and shuffled": (drawing(SubsetRandomSampler(range(40))), 1, 40),
    "repeating dataset": (DataLoader(ConcatDataset([Subset(DATA, [0, 1, 2])] * 50), 8), None, 3),
    "stream": (DataLoader(Stream(lambda: range(160)), 8), None, 160),
    "limited stream": (DataLoader(Stream(lambda: range(160)), 8), 1, 8),
    "overstated stream": (DataLoader(SizedStream(lambda: range(3)), 8), 50, 3),
    "endless stream": (DataLoader(Stream(Endless), 8), None, 3),
}


@pytest.mark.parametrize(("loader", "batches", "rows"), LOADERS.values(), ids=LOADERS)
def test_training_rows(loader, batches, rows):
    assert training_rows(loader, batches, None) == rows


def test_a_short_session_counts_only_its_own_epochs():
    assert training_rows(DataLoader(DATA, 8, shuffle=True), 1, 8) == 8


@pytest.mark.parametrize(
    ("loader", "batches", "rows"),
    [
        (DataLoader(DATA, 8), 50, 400),
        (DataLoader(DATA, 8, shuffle=True), 1, 8),
        (drawing([399] * 40), 5, 1),
        # Half of all passes draw one row twice.
        (drawing(RandomSampler(range(2), replacement=True)), 1, 1),
        (drawing(at for at in range(400)), 50, 0),
        (DataLoader(Stream(lambda: range(400)), 8), 50, 0),
        (DataLoader(SizedStream(lambda: range(400)), 8), 50, 400),
        (DataLoader(SizedStream(lambda: range(9)), 8), 2, 9),
    ],
)
def test_validation_rows(loader, batches, rows):
    assert validation_rows(loader, batches) == rows


def test_views_of_one_dataset_share_their_rows():
    assert dataset_rows(Subset(DATA, range(30)) + Subset(DATA, range(20, 50)) + regression(7)) == 57


def test_counting_changes_nothing_that_the_script_draws():
    class Sampler:
        def __init__(self):
            self.order, self.generator = np.arange(50), torch.Generator().manual_seed(1)

        def __iter__(self):
            np.random.shuffle(self.order)
            yield from (self.order[0], random.randrange(50), torch.randint(50, ()))
            yield torch.randint(50, (), generator=self.generator)

    def drawn(counts):
        for seed in (random.seed, np.random.seed, torch.manual_seed):
            seed(0)
        loader = drawing(Sampler())
        assert not counts or (training_rows(loader, None, None) == 50 and validation_rows(loader, 1))
        return [batch[2].tolist() for _ in range(3) for batch in loader]

    assert drawn(counts=True) == drawn(counts=False)


def test_what_can_be_read_only_once_is_left_to_the_script():
    loader = drawing(at for at in range(16))
    assert training_rows(loader, None, None) is None and stated_rows(loader, 2) == 16
    assert len(list(iter(loader))) == 2
    source = iter(range(400))
    assert training_rows(DataLoader(Stream(lambda: source), 8), None, None) is None and next(source) == 2


@pytest.fixture
def told(monkeypatch):
    """The training rows and the validation rows that scripts tell their nodes."""
    numbers, send = {"rows": set(), "samples": set()}, Member._send

    def record(member, message, *payload):
        for key in numbers.keys() & (message if isinstance(message, dict) else ()):
            numbers[key].add(message[key])
        send(member, message, *payload)

    monkeypatch.setattr(Member, "_send", record)
    return numbers


def fit(callback, loaders, validation=None, **settings):
    """Trains with Lightning. Each time that it asks for a loader, it gets the next one."""
    import lightning

    class Module(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.weight, self.bias = linear()[0].parameters()

        def train_dataloader(self):
            return loaders.pop(0)

        def val_dataloader(self):
            return validation or []

        def training_step(self, batch):
            return nn.functional.mse_loss(batch[0] @ self.weight[0] + self.bias, batch[1])

        def validation_step(self, batch, batch_idx, dataloader_idx=0):
            if dataloader_idx == 0:
                self.log("val_loss", self.training_step(batch), add_dataloader_idx=False)

        def configure_optimizers(self):
            return torch.optim.AdamW(self.parameters(), 0.02)

    quiet = {"logger": False, "enable_checkpointing": False, "enable_progress_bar": False}
    lightning.Trainer(max_epochs=3, callbacks=[callback], **quiet, **settings).fit(Module())


def test_lightning_counts_its_samplers_its_limits_and_a_later_loader(folders, told):
    from driftless.lightning import DriftlessCallback

    loaders = [drawing(SubsetRandomSampler(range(rows))) for rows in (160, 160, 3)]
    callback, validation = (
        DriftlessCallback.create("test", start_with=1, period=10, dir=folders[0]),
        [DataLoader(DATA, 4), drawing(None)],
    )
    with pytest.raises(DriftlessError, match="trains on 3 distinct rows"):
        fit(callback, loaders, validation, limit_val_batches=2, reload_dataloaders_every_n_epochs=1)
    assert told == {"rows": {160}, "samples": {8}}
    audit = command(folders[0], "audit")[-1]
    assert audit["updates"] and not audit["metrics"]


def test_no_update_from_three_rows_leaves_a_site_that_requires_fifty(folders):
    from driftless.lightning import DriftlessCallback

    with create(folders[0], *linear(), private=True, period=10) as creator:
        callback = DriftlessCallback.join(creator.invitation, require_rows=50, dir=folders[1])
        with pytest.raises(DriftlessError, match=r"3 distinct rows.*fewer than 50;"):
            fit(callback, [drawing(SubsetRandomSampler(range(3)))])
    assert command(folders[1], "audit")[-1]["updates"] == 0


def test_a_fast_dev_run_trains_a_whole_period_and_is_not_refused(folders):
    from driftless.lightning import DriftlessCallback

    callback = DriftlessCallback.create("test", start_with=1, dir=folders[0])
    fit(callback, [DataLoader(DATA, 8, shuffle=True)], fast_dev_run=True)
    assert callback.peer.is_complete


def test_a_trainer_counts_its_samplers(folders, told):
    from driftless.callback import DriftlessCallback

    callback = DriftlessCallback.create("test", start_with=1, dir=folders[0])
    trainer = trainer_of(folders[0], callback, None, eval_strategy="epoch", dataloader_drop_last=True)
    trainer._get_train_sampler = lambda *_: SubsetRandomSampler(range(40))
    trainer._get_eval_sampler = lambda *_: range(15)
    trainer.train()
    assert told == {"rows": {40}, "samples": {8}}


def test_repeated_indices_weight_a_sites_samples_but_not_the_site(folders, told):
    (model, optimizer), indices = linear(), [0] * 48 + list(range(16))
    peer = create(folders[0], model, optimizer, private=True, dataset_size=64, period=8)
    assert sorted(train(peer, model, optimizer, Subset(DATA, indices))[:64]) == indices
    assert told["rows"] == {16} and contributions(folders[0])


def test_an_own_loader_needs_ten_rows_or_a_privacy_budget(folders, told):
    with create(folders[0], *linear(), private=True) as peer:
        with pytest.raises(DriftlessError, match="trains on 9 distinct rows"):
            next(peer.steps(drawing(range(9))))
        next(peer.steps(drawing(range(10))))
    with create(folders[1], *linear(), private=True, privacy_budget=8, privacy_unit="site", start_with=1) as peer:
        peer._check_rows(9)
    assert told["rows"] == {10}
