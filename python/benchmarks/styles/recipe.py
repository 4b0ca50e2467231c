"""An image classifier with BatchNorm, momentum SGD and a weight average. Its learning rate warms up and falls."""

import copy

import torch
from harness import Create, compare, digits
from torch import nn
from torch.nn.functional import cross_entropy
from torch.optim.lr_scheduler import CosineAnnealingLR, LinearLR, SequentialLR
from torch.utils.data import TensorDataset

EPOCHS, WARM_UP, BATCH, DECAY = 16, 2, 32, 0.9


def block(inputs: int, outputs: int, stride: int) -> list[nn.Module]:
    return [nn.Conv2d(inputs, outputs, 3, stride, 1, bias=False), nn.BatchNorm2d(outputs), nn.ReLU()]


def train(create: Create) -> float:
    images, labels = digits()
    dataset = TensorDataset(images[:1408], labels[:1408])
    model = nn.Sequential(*block(1, 8, 1), *block(8, 24, 2), nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(24, 10))
    optimizer = torch.optim.SGD(model.parameters(), 0.1, momentum=0.9, weight_decay=1e-4)
    phases = [LinearLR(optimizer, 0.01, total_iters=WARM_UP), CosineAnnealingLR(optimizer, EPOCHS - WARM_UP)]
    averaged, done = copy.deepcopy(model).requires_grad_(False), 0.0
    with create(model, optimizer, dataset_size=len(dataset), batch_size=BATCH, epochs=EPOCHS) as peer:
        peer.schedule(SequentialLR(optimizer, phases, [WARM_UP]), steps=EPOCHS)
        for inputs, targets in peer.batches(dataset):
            loss = cross_entropy(model(inputs + 0.1 * torch.randn_like(inputs)), targets, label_smoothing=0.1)
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()
            peer.step(loss)
            steps, done = max(0.0, peer.progress - done) * peer.total_steps, max(done, peer.progress)
            for mean, own in zip(averaged.state_dict().values(), model.state_dict().values(), strict=True):
                if mean.is_floating_point():
                    mean.lerp_(own, 1 - DECAY**steps)
    return cross_entropy(averaged.eval()(images[1408:]), labels[1408:]).item()


compare(train)
