"""Trains a classifier with the method `diloco` or `synchronous`, and then with that algorithm in plain PyTorch."""

import copy
import sys

import torch
from harness import PEERS, digits
from torch import nn
from torch.nn.functional import cross_entropy
from torch.nn.utils import parameters_to_vector, vector_to_parameters

import driftless

METHOD, STEPS, PERIOD, BATCH = sys.argv[1], 120, 10, 8
images, labels = digits()


def loss_of(model: nn.Module, rows: torch.Tensor) -> torch.Tensor:
    return cross_entropy(model(images[rows]), labels[rows])


def optimizer_of(model: nn.Module) -> torch.optim.Optimizer:
    if METHOD == "diloco":
        return torch.optim.AdamW(model.parameters(), 2e-3)
    return torch.optim.SGD(model.parameters(), 0.03, momentum=0.9)


def take_step(model: nn.Module, optimizer: torch.optim.Optimizer, rows: torch.Tensor) -> torch.Tensor:
    loss = loss_of(model, rows)
    optimizer.zero_grad()
    loss.backward()
    optimizer.step()
    return loss


def batches_of(peer: int, seed: int) -> torch.Tensor:
    """(steps, batch), with some steps to spare."""
    return torch.randint(1408, (2 * STEPS, BATCH), generator=torch.Generator().manual_seed(PEERS * seed + peer))


def data_parallel(model: nn.Module, seed: int) -> None:
    optimizer = optimizer_of(model)
    for rows in torch.cat([batches_of(peer, seed) for peer in range(PEERS)], 1)[:STEPS]:
        take_step(model, optimizer, rows)


def diloco(model: nn.Module, seed: int) -> None:
    """Algorithm 1 of arXiv 2311.08105."""
    shared, workers = parameters_to_vector(model.parameters()).detach(), [copy.deepcopy(model) for _ in range(PEERS)]
    outer, inner = torch.optim.SGD([shared], 0.7, momentum=0.9, nesterov=True), [*map(optimizer_of, workers)]
    for start in range(0, STEPS, PERIOD):
        for peer, worker in enumerate(workers):
            vector_to_parameters(shared.clone(), worker.parameters())
            for rows in batches_of(peer, seed)[start : start + PERIOD]:
                take_step(worker, inner[peer], rows)
        shared.grad = shared - torch.stack([parameters_to_vector(one.parameters()) for one in workers]).mean(0).detach()
        outer.step()
    vector_to_parameters(shared, model.parameters())


def main(me: driftless.SimulatedPeer) -> None:
    torch.manual_seed(me.seed)
    model = nn.Sequential(nn.Flatten(), nn.Linear(64, 32), nn.Tanh(), nn.Linear(32, 10))
    reference, optimizer = copy.deepcopy(model), optimizer_of(model)
    length = {"dataset_size": PEERS * STEPS * BATCH, "batch_size": BATCH, "epochs": 1, "start_with": PEERS}
    period = PERIOD if METHOD == "diloco" else None
    with driftless.create("baseline", model, optimizer, method=METHOD, period=period, **length) as peer:
        for _, rows in zip(peer.steps(), batches_of(me.number, me.seed), strict=False):
            peer.step(take_step(model, optimizer, rows))
    if me.number == 0:
        {"diloco": diloco, "synchronous": data_parallel}[METHOD](reference, me.seed)
        held_out = torch.arange(1408, len(labels))
        print(f"together {loss_of(model, held_out):.6f} alone {loss_of(reference, held_out):.6f}")


main(driftless.simulated_peer() or sys.exit("run this with `driftless-sim script`"))
