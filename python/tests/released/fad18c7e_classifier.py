"""Trains a small CNN on MNIST with other peers.

    python image_classifier.py IMAGES LABELS                      # creates the session and prints its invitation
    python image_classifier.py IMAGES LABELS --join INVITATION    # on another machine

IMAGES and LABELS are MNIST's gzipped IDX files. With --private, each site trains on its own files.
"""

import argparse
import gzip
import math
from pathlib import Path

import torch
from torch import nn
from torch.utils.data import TensorDataset

import driftless


def read_mnist(images: Path, labels: Path) -> tuple[TensorDataset, TensorDataset]:
    """The first four fifths for training, and the rest for validation."""
    x = torch.frombuffer(bytearray(gzip.decompress(images.read_bytes())[16:]), dtype=torch.uint8)
    y = torch.frombuffer(bytearray(gzip.decompress(labels.read_bytes())[8:]), dtype=torch.uint8).long()
    x, split = x.view(-1, 1, 28, 28) / 255, len(y) * 4 // 5
    return TensorDataset(x[:split], y[:split]), TensorDataset(x[split:], y[split:])


def cnn() -> nn.Module:
    return nn.Sequential(
        *(nn.Conv2d(1, 8, 5, stride=2), nn.BatchNorm2d(8), nn.ReLU()),
        *(nn.Conv2d(8, 16, 3, stride=2), nn.BatchNorm2d(16), nn.ReLU()),
        *(nn.Flatten(), nn.Linear(400, 10)),
    )


@torch.no_grad()
def accuracy(model: nn.Module, dataset: TensorDataset) -> float:
    x, y = dataset.tensors
    return (model.eval()(x).argmax(1) == y).float().mean().item()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("images", type=Path)
    parser.add_argument("labels", type=Path)
    parser.add_argument("--join", metavar="INVITATION")
    parser.add_argument("--dir", help="the data folder; two peers on one machine need one each")
    parser.add_argument("--epochs", type=int, default=3)
    parser.add_argument("--peers", type=int, default=1, help="wait for this many peers")
    parser.add_argument("--private", action="store_true")
    args = parser.parse_args()

    dataset, validation = read_mnist(args.images, args.labels)
    model = cnn()
    optimizer = torch.optim.AdamW(model.parameters(), lr=5e-3)
    if args.join:
        peer = driftless.join(args.join, model, optimizer, dir=args.dir)
    else:
        options = {"epochs": args.epochs, "start_with": args.peers, "private": args.private, "dir": args.dir}
        peer = driftless.create("digits", model, optimizer, dataset_size=len(dataset), batch_size=32, **options)
        print(peer.invitation, flush=True)
    with peer:
        # Peers take different numbers of steps, so the schedule follows the session's progress.
        scheduler = torch.optim.lr_scheduler.LambdaLR(optimizer, lambda _: (1 + math.cos(math.pi * peer.progress)) / 2)
        for x, y in peer.batches(dataset):
            loss = nn.functional.cross_entropy(model(x), y)
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()
            scheduler.step()
            peer.step(loss)

    # BatchNorm's statistics stay local, so fit them to the certified parameters.
    torch.optim.swa_utils.update_bn(dataset.tensors[0].split(256), model)
    print(f"digest {peer.digest} accuracy {accuracy(model, validation):.4f}")


if __name__ == "__main__":
    main()
