"""The baselines with Flower's aggregation, and Driftless's rule without nodes. None of this uses Driftless's code."""

import itertools
import math
from collections.abc import Iterator

import torch
from flwr.server.strategy.aggregate import aggregate
from task import BATCH, EPOCHS, SITES, Cell, Consortium, Outcome
from torch import nn
from torch.nn import functional
from torch.nn.utils import parameters_to_vector, vector_to_parameters


def batches(rows: torch.Tensor) -> Iterator[torch.Tensor]:
    while True:
        yield from rows[torch.randperm(len(rows))].unfold(0, BATCH, BATCH)


class Sites:
    """The models of all sites, with one row of weights each. They take their steps together, which is faster."""

    def __init__(self, cell: Cell, consortium: Consortium, seed: int) -> None:
        self.model, self.consortium = cell.new_model(seed), consortium
        self.sizes = [len(labels) for _, labels in consortium.sites]
        self.pixels, self.labels = (torch.cat(part) for part in zip(*consortium.sites, strict=True))
        self.batches = zip(*map(batches, torch.arange(len(self.labels)).split(self.sizes)), strict=True)
        self.weights = parameters_to_vector(self.model.parameters()).detach().repeat(SITES, 1)
        self.buffers = [one for one in self.model.buffers() if one.is_floating_point()]
        self.statistics = [one.repeat(SITES, 1) for one in self.buffers]
        self.optimizer = cell.new_optimizer([self.weights])
        # For each site, the number of this step among those with the common statistics, or 0.
        self.fixed_steps = torch.zeros(SITES, 1)

    def logits(self, weights: torch.Tensor, pixels: torch.Tensor) -> torch.Tensor:
        """An activation has the sites first and the samples last."""
        tensors = iter(weights.split([one.numel() for one in self.model.parameters()], 1))
        x, statistics = pixels.view(SITES, BATCH, *pixels.shape[2:]).movedim(1, -1), iter(self.statistics)
        for layer in self.model.children():
            if isinstance(layer, nn.Conv2d):
                window = layer.kernel_size[0], layer.stride[0]
                x = (
                    x.contiguous()
                    .unfold(1, *window)
                    .unfold(2, *window)
                    .movedim((4, 5), (1, 2))
                    .flatten(3)
                    .flatten(1, 2)
                )
            if isinstance(layer, (nn.Conv2d, nn.Linear)):
                x = next(tensors).view(SITES, len(layer.weight), -1).bmm(x)
                x = x if layer.bias is None else x + next(tensors)[..., None]
            elif isinstance(layer, (nn.BatchNorm1d, nn.BatchNorm2d)):
                x = self.normalized(x, next(statistics), next(statistics), next(tensors), next(tensors))
            else:
                x = x.reshape(SITES, -1, BATCH) if isinstance(layer, nn.Flatten) else layer(x)
        return x

    def normalized(self, x: torch.Tensor, *state: torch.Tensor) -> torch.Tensor:
        parts, end = [], 0
        for is_training, run in itertools.groupby(self.fixed_steps.flatten().eq(0).tolist()):
            sites = slice(end, end := end + len(list(run)))
            own = (one[sites].flatten() for one in state)
            parts.append(functional.batch_norm(x[sites].flatten(0, 1)[None], *own, training=is_training))
        return torch.cat(parts, 1).view_as(x)

    def step(self, added: torch.Tensor | float) -> torch.Tensor:
        """Returns the gradients without what is `added` to them."""
        batch, weights = torch.cat(next(self.batches)), self.weights.detach().requires_grad_()
        logits = self.logits(weights, self.pixels.index_select(0, batch))
        loss = SITES * functional.cross_entropy(logits, self.labels[batch].view(SITES, BATCH))
        (gradients,) = torch.autograd.grad(loss, weights)
        self.weights.grad = gradients + added
        before = self.weights.clone()
        self.optimizer.step()
        if (is_fixed := self.fixed_steps > 0).any():
            rate = self.optimizer.param_groups[0]["lr"]
            share = min(1, 0.01 / rate) if isinstance(self.optimizer, torch.optim.SGD) else 1
            self.weights.lerp_(before, is_fixed * (1 - share * (self.fixed_steps / 20).clamp(max=1)))
            self.fixed_steps += is_fixed
        return gradients

    def outcome(self, rounds: int, bytes_per_weight: float) -> Outcome:
        vector_to_parameters(self.weights[0], self.model.parameters())
        for buffer, values in zip(self.buffers, self.statistics, strict=True):
            buffer.copy_(values[0])
        update = bytes_per_weight * self.weights.shape[1] + 4 * sum(map(len, self.buffers))
        return self.consortium.outcome(self.model, rounds * update)


def fedavg(cell: Cell, consortium: Consortium, seed: int, proximal: float = 0.0) -> Outcome:
    """A round is one local epoch with a fresh optimizer, as is usual with Flower."""
    sites = Sites(cell, consortium, seed)
    state, steps = [sites.weights, *sites.statistics], [math.ceil(size / BATCH) for size in sites.sizes]
    for epoch in range(EPOCHS):
        start, results = sites.weights.clone(), []
        sites.optimizer.state.clear()
        for step in range(1, max(steps) + 1):
            sites.step(proximal and proximal * (sites.weights - start))
            done = (site for site in cell.present(epoch) if steps[site] == step)
            results += [([one[site].numpy().copy() for one in state], sites.sizes[site]) for site in done]
        for one, mean in zip(state, aggregate(results), strict=True):
            one[:] = torch.from_numpy(mean)
    return sites.outcome(EPOCHS, 4)


def in_four_bits(values: torch.Tensor) -> torch.Tensor:
    blocks = functional.pad(values, (0, -values.shape[-1] % 256)).unflatten(-1, (-1, 256))
    scale = blocks.abs().amax(-1, keepdim=True) + 1e-30
    exponents = (blocks.abs() / scale + 1e-9).log2().round()
    return (blocks.sign() * scale * exponents.exp2() * (exponents >= -6)).flatten(-2)[..., : values.shape[-1]]


def driftless(cell: Cell, consortium: Consortium, seed: int) -> Outcome:
    """The rule of `crates/external-trainer/src/drift.rs`, without the bounds on extreme gradients and statistics."""
    sites = Sites(cell, consortium, seed)
    sizes = torch.tensor(sites.sizes).float()
    steps = float(EPOCHS * sizes.square().sum() / sizes.sum() / BATCH)
    period = math.ceil(steps / 20) if "20-rounds" in cell.hardship else 5
    rounds, most = math.ceil(steps / period), min(2, max(1, math.sqrt(25 / period)))
    common, corrections, previous = torch.zeros_like(sites.weights[0]), torch.zeros_like(sites.weights), None
    offsets = [torch.zeros_like(one) for one in sites.statistics[::2]]
    for number in range(rounds):
        present, start = cell.present(number * EPOCHS // rounds), sites.weights[0].clone()
        factor = 1 + (most - 1) * min(1, 10 * number / rounds) ** 2
        sites.optimizer.param_groups[0]["lr"] = factor * sites.optimizer.defaults["lr"]
        for offset in offsets if 2 * number >= rounds else ():
            sites.fixed_steps.clamp_(min=(offset.square().mean(1, keepdim=True).sqrt() > 0.2).float())
        means = sum(sites.step(corrections) for _ in range(period)) / period
        shares, updates = sizes[present] / sizes[present].sum(), in_four_bits(sites.weights[present] - start)
        lengths = updates.norm(dim=1)
        sites.weights[:] = start + (shares * (2 * lengths.median() / lengths).clamp(max=1)) @ updates
        for offset, mean, variance in zip(offsets, sites.statistics[::2], sites.statistics[1::2], strict=True):
            deviation = (shares @ variance[present] + 1e-5).sqrt()
            offset.lerp_((mean - shares @ mean[present]) / deviation / (1 - 0.9**period), 0.25)
        for one in sites.statistics:
            one[:] = shares @ one[present]

        cosines = functional.cosine_similarity(means, means if previous is None else previous)
        sent = common + in_four_bits((cosines.clamp(min=1 / 16).sqrt()[:, None] * means)[present] - common)
        common, previous = shares @ sent, means
        corrections.zero_()[present] = common - sent
    return sites.outcome(rounds, 2 * 4.125 / 8)
