"""A language model whose hidden matrices have Muon, and the rest AdamW. Their learning rates are flat, then fall."""

import torch
from harness import PEERS, Create, compare, text
from torch import nn
from torch.nn.functional import cross_entropy
from torch.optim.lr_scheduler import LambdaLR

STEPS, BATCH, CONTEXT, WIDTH = 200, 64, 6, 64


def train(create: Create) -> float:
    training, held_out = (part.unfold(0, CONTEXT + 1, CONTEXT + 1) for part in text())
    windows = training[: PEERS * STEPS * BATCH]
    hidden = nn.Sequential(nn.Linear(CONTEXT * 12, WIDTH, False), nn.GELU(), nn.Linear(WIDTH, WIDTH, False), nn.GELU())
    tokens, head = nn.Embedding(65, 12), nn.Linear(WIDTH, 65)
    model = nn.Sequential(tokens, nn.Flatten(), hidden, head)
    others = [*tokens.parameters(), *head.parameters()]
    optimizers = [torch.optim.Muon(hidden.parameters(), 0.02), torch.optim.AdamW(others, 0.01)]
    with create(model, optimizers, dataset_size=len(windows), batch_size=BATCH, epochs=1) as peer:
        for optimizer in optimizers:
            peer.schedule(LambdaLR(optimizer, lambda step: min(1.0, (1 - step / STEPS) / 0.3)), steps=STEPS)
        for batch in peer.batches(windows):
            loss = cross_entropy(model(batch[:, :-1]), batch[:, -1])
            model.zero_grad()
            loss.backward()
            for optimizer in optimizers:
                optimizer.step()
            peer.step(loss)
    return cross_entropy(model(held_out[:, :-1]), held_out[:, -1]).item()


compare(train)
