"""Driftless. The first peer prints the invitation, and the others get it as `contact`."""

from task import BATCH, Task

import driftless


def train(task: Task) -> None:
    s, model, optimizer = task.settings, task.model, task.optimizer
    if s.rank == 0:
        size = {"dataset_size": len(task.dataset), "batch_size": BATCH, "stop_at": s.peers * s.steps * BATCH}
        peer = driftless.create("run", model, optimizer, **size, start_with=s.peers, **s.options)
        print(peer.invitation, flush=True)
    else:
        peer = driftless.join(s.contact, model, optimizer)
    with peer:
        for (rows,) in peer.batches(task.dataset):
            loss = task.backward(rows, peer.progress)
            optimizer.step()
            peer.step(loss)


if __name__ == "__main__":
    task = Task()
    train(task)
    task.report()
