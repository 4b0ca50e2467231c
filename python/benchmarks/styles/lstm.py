"""An LSTM language model with plain SGD and clipped gradients. Its learning rate is high, and stays flat."""

import torch
from harness import PEERS, Create, compare, text
from torch import nn
from torch.nn.functional import cross_entropy

STEPS, BATCH, CONTEXT, WIDTH = 200, 12, 20, 48


class Recurrent(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.tokens, self.drop = nn.Embedding(65, WIDTH), nn.Dropout(0.1)
        self.lstm, self.head = nn.LSTM(WIDTH, WIDTH, batch_first=True), nn.Linear(WIDTH, 65)
        nn.init.uniform_(self.tokens.weight, -0.1, 0.1)

    def forward(self, windows: torch.Tensor) -> torch.Tensor:
        hidden = self.lstm(self.drop(self.tokens(windows[:, :-1])))[0]
        return cross_entropy(self.head(self.drop(hidden)).flatten(0, 1), windows[:, 1:].flatten())


def train(create: Create) -> float:
    (training, held_out), model = text(), Recurrent()
    windows = training.unfold(0, CONTEXT + 1, 5 * CONTEXT)[: PEERS * STEPS * BATCH]
    optimizer = torch.optim.SGD(model.parameters(), 20.0)
    with create(model, optimizer, dataset_size=len(windows), batch_size=BATCH, epochs=1) as peer:
        for batch in peer.batches(windows):
            loss = model(batch)
            optimizer.zero_grad()
            loss.backward()
            nn.utils.clip_grad_norm_(model.parameters(), 0.25)
            optimizer.step()
            peer.step(loss)
    return float(model.eval()(held_out.unfold(0, CONTEXT + 1, CONTEXT)).item())


compare(train)
