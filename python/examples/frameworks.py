"""One small classifier, trained in the usual way of four frameworks. Lines that end in `# +` make a run a peer.

python frameworks.py pytorch --out model.pt --peers 2          # or accelerate, trainer, lightning
python frameworks.py pytorch --out model.pt --join INVITATION
"""

import argparse
from typing import Any

import torch
from torch import nn
from torch.optim.lr_scheduler import OneCycleLR
from torch.utils.data import DataLoader, TensorDataset

import driftless

EPOCHS, BATCH = 12, 16


def points(count: int, seed: int) -> TensorDataset:
    """Points far from the origin, so that a model is useless without BatchNorm's statistics."""
    x = torch.randn(count, 8, generator=torch.Generator().manual_seed(seed))
    return TensorDataset(5 * x + 20, (x[:, 0] * x[:, 1] > 0).long())


class Classifier(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.layers = nn.Sequential(nn.BatchNorm1d(8), nn.Linear(8, 32), nn.ReLU(), nn.Linear(32, 2))

    def forward(self, x: torch.Tensor, labels: torch.Tensor) -> dict[str, torch.Tensor]:
        return {"loss": nn.functional.cross_entropy(self.layers(x), labels)}


def open_peer(args: argparse.Namespace, model: nn.Module, optimizer: Any, rows: int) -> driftless.Peer:
    if args.join:
        return driftless.join(args.join, model, optimizer, dir=args.dir)
    size = {"dataset_size": rows, "batch_size": BATCH, "epochs": EPOCHS}
    peer = driftless.create("points", model, optimizer, **size, start_with=args.peers, dir=args.dir)
    print(peer.invitation, flush=True)
    return peer


def callback(kind: Any, args: argparse.Namespace) -> Any:
    if args.join:
        return kind.join(args.join, dir=args.dir)
    return kind.create("points", private=False, start_with=args.peers, dir=args.dir)


def with_pytorch(args: argparse.Namespace, model: nn.Module, dataset: TensorDataset) -> None:
    loader: Any = DataLoader(dataset, BATCH, shuffle=True)
    optimizer = torch.optim.AdamW(model.parameters())
    scheduler = OneCycleLR(optimizer, 0.02, epochs=EPOCHS, steps_per_epoch=len(loader))
    peer = open_peer(args, model, optimizer, len(dataset))  # +
    loader = peer.loader(loader)  # +
    peer.schedule(scheduler)  # +
    for _ in range(EPOCHS):
        for x, y in loader:
            loss = model(x, y)["loss"]
            loss.backward()
            optimizer.step()
            scheduler.step()
            optimizer.zero_grad()
            peer.step(loss)  # +


def with_accelerate(args: argparse.Namespace, model: nn.Module, dataset: TensorDataset) -> None:
    from accelerate import Accelerator

    accelerator, loader = Accelerator(), DataLoader(dataset, BATCH, shuffle=True)
    optimizer = torch.optim.AdamW(model.parameters())
    scheduler = OneCycleLR(optimizer, 0.02, epochs=EPOCHS, steps_per_epoch=len(loader))
    model, optimizer, loader, scheduler = accelerator.prepare(model, optimizer, loader, scheduler)
    peer = open_peer(args, model, optimizer, len(dataset))  # +
    loader = peer.loader(loader)  # +
    peer.schedule(scheduler)  # +
    for _ in range(EPOCHS):
        for x, y in loader:
            optimizer.zero_grad()
            loss = model(x, y)["loss"]
            accelerator.backward(loss)
            optimizer.step()
            scheduler.step()
            peer.step(loss)  # +


def with_trainer(args: argparse.Namespace, model: nn.Module, dataset: TensorDataset) -> None:
    from transformers import Trainer, TrainingArguments

    from driftless.callback import DriftlessCallback  # +

    run = {"num_train_epochs": EPOCHS, "per_device_train_batch_size": BATCH, "learning_rate": 0.02}
    settings = TrainingArguments(f"{args.out}.logs", **run, save_strategy="no", disable_tqdm=True)
    trainer = Trainer(model, settings, train_dataset=[{"x": x, "labels": y} for x, y in dataset])
    trainer.add_callback(callback(DriftlessCallback, args))  # +
    trainer.train()


def with_lightning(args: argparse.Namespace, model: nn.Module, dataset: TensorDataset) -> None:
    import lightning

    from driftless.lightning import DriftlessCallback  # +

    class Module(lightning.LightningModule):
        def __init__(self) -> None:
            super().__init__()
            self.layers = model.layers

        def training_step(self, batch: list[torch.Tensor]) -> torch.Tensor:
            return model(*batch)["loss"]

        def configure_optimizers(self) -> Any:
            optimizer = torch.optim.AdamW(self.parameters(), 0.02)
            return [optimizer], [torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, EPOCHS)]

    callbacks = [callback(DriftlessCallback, args)]  # +
    trainer = lightning.Trainer(max_epochs=EPOCHS, callbacks=callbacks, barebones=True)  # +
    trainer.fit(Module(), DataLoader(dataset, BATCH, shuffle=True))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("framework", choices=["pytorch", "accelerate", "trainer", "lightning"])
    parser.add_argument("--out", required=True, help="the file for the final state_dict")
    parser.add_argument("--join", metavar="INVITATION")
    parser.add_argument("--peers", type=int, default=1, help="wait for this many peers")
    parser.add_argument("--dir", help="the data folder")
    args = parser.parse_args()
    model = Classifier()
    globals()[f"with_{args.framework}"](args, model, points(2048, seed=0))
    torch.save(model.state_dict(), args.out)


if __name__ == "__main__":
    main()
