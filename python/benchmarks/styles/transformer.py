"""A character-level transformer that draws windows at random offsets. AdamW warms up, and then follows a cosine."""

import math

import torch
from harness import PEERS, Create, compare, text
from torch import nn
from torch.nn.functional import cross_entropy

STEPS, BATCH, CONTEXT, WIDTH = 200, 8, 32, 48
PEAK, WARM_UP = 1e-2, 0.05


class Transformer(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.tokens, self.places = nn.Embedding(65, WIDTH), nn.Embedding(CONTEXT, WIDTH)
        for embedding in (self.tokens, self.places):
            nn.init.normal_(embedding.weight, std=0.02)
        layer = {"dim_feedforward": 2 * WIDTH, "dropout": 0.0, "batch_first": True, "norm_first": True}
        self.layers = nn.ModuleList(nn.TransformerEncoderLayer(WIDTH, 2, **layer) for _ in range(2))
        self.head = nn.Sequential(nn.LayerNorm(WIDTH), nn.Linear(WIDTH, 65))

    def forward(self, windows: torch.Tensor) -> torch.Tensor:
        hidden = self.tokens(windows[:, :-1]) + self.places.weight
        for layer in self.layers:
            hidden = layer(hidden, nn.Transformer.generate_square_subsequent_mask(CONTEXT), is_causal=True)
        return cross_entropy(self.head(hidden).flatten(0, 1), windows[:, 1:].flatten())


def rate(progress: float) -> float:
    if progress < WARM_UP:
        return PEAK * progress / WARM_UP
    return PEAK * (0.55 + 0.45 * math.cos(math.pi * (progress - WARM_UP) / (1 - WARM_UP)))


def train(create: Create) -> float:
    (training, held_out), model = text(), Transformer()
    windows = training.unfold(0, CONTEXT + 1, 1)
    optimizer = torch.optim.AdamW(model.parameters(), PEAK, betas=(0.9, 0.99), weight_decay=0.1)
    with create(model, optimizer, dataset_size=PEERS * STEPS * BATCH, batch_size=BATCH, epochs=1) as peer:
        for _ in peer.steps():
            optimizer.param_groups[0]["lr"] = rate(peer.progress)
            loss = model(windows[torch.randint(len(windows), (BATCH,))])
            optimizer.zero_grad()
            loss.backward()
            nn.utils.clip_grad_norm_(model.parameters(), 1.0)
            optimizer.step()
            peer.step(loss)
    return float(model(held_out.unfold(0, CONTEXT + 1, 2 * CONTEXT)).item())


compare(train)
