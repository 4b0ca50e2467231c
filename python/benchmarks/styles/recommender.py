"""Embeddings with pairwise interactions, on made-up clicks. Adagrad's learning rate stays flat."""

import torch
from harness import PEERS, Create, compare
from torch import nn
from torch.nn.functional import binary_cross_entropy_with_logits
from torch.utils.data import TensorDataset

STEPS, BATCH, FIELDS, VALUES, HELD_OUT = 200, 32, 4, 50, 8192


class Recommender(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.table, self.bottom = nn.Embedding(FIELDS * VALUES, 8), nn.Sequential(nn.Linear(4, 8), nn.ReLU())
        self.top = nn.Sequential(nn.Linear(8 + (FIELDS + 1) ** 2, 32), nn.ReLU(), nn.Linear(32, 1))
        nn.init.normal_(self.table.weight, std=0.15)

    def forward(self, dense: torch.Tensor, ids: torch.Tensor, clicks: torch.Tensor) -> torch.Tensor:
        vectors = torch.cat([self.bottom(dense)[:, None], self.table(ids)], 1)
        logits = self.top(torch.cat([vectors[:, 0], (vectors @ vectors.mT).flatten(1)], 1))
        return binary_cross_entropy_with_logits(logits[:, 0], clicks)


def train(create: Create) -> float:
    rows = HELD_OUT + PEERS * STEPS * BATCH
    dense, ids = torch.randn(rows, 4), torch.randint(VALUES, (rows, FIELDS)) + VALUES * torch.arange(FIELDS)
    effects = torch.randn(FIELDS * VALUES)[ids]
    columns = dense, ids, torch.bernoulli(torch.sigmoid(dense[:, 0] + effects.sum(1) + effects[:, :2].prod(1)))
    dataset, model = TensorDataset(*(column[HELD_OUT:] for column in columns)), Recommender()
    optimizer = torch.optim.Adagrad(model.parameters(), 0.1)
    with create(model, optimizer, dataset_size=len(dataset), batch_size=BATCH, epochs=1) as peer:
        for batch in peer.batches(dataset):
            loss = model(*batch)
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()
            peer.step(loss)
    return float(model(*(column[:HELD_OUT] for column in columns)).item())


compare(train)
