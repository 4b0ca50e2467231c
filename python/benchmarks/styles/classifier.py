"""A small CNN with dropout, Adadelta and a loop over epochs. Its learning rate falls from the first epoch on."""

import torch
from harness import Create, compare, digits
from torch import nn
from torch.nn.functional import cross_entropy
from torch.utils.data import DataLoader, TensorDataset

EPOCHS, BATCH = 14, 32


def train(create: Create) -> float:
    images, labels = digits()
    dataset = TensorDataset(images[:1408], labels[:1408])
    features = [nn.Conv2d(1, 8, 3), nn.ReLU(), nn.Conv2d(8, 16, 3), nn.ReLU(), nn.MaxPool2d(2), nn.Flatten()]
    model = nn.Sequential(*features, nn.Linear(64, 64), nn.ReLU(), nn.Dropout(0.25), nn.Linear(64, 10))
    optimizer = torch.optim.Adadelta(model.parameters(), 1.0)
    with create(model, optimizer, dataset_size=len(dataset), batch_size=BATCH, epochs=EPOCHS) as peer:
        peer.schedule(torch.optim.lr_scheduler.StepLR(optimizer, 1, 0.7), steps=EPOCHS)
        loader = peer.loader(DataLoader(dataset, BATCH, shuffle=True))
        for _ in range(EPOCHS):
            for inputs, targets in loader:
                loss = cross_entropy(model(inputs), targets)
                optimizer.zero_grad()
                loss.backward()
                optimizer.step()
                peer.step(loss)
    return cross_entropy(model.eval()(images[1408:]), labels[1408:]).item()


compare(train)
