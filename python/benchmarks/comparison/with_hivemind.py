"""hivemind's optimizer with local updates, which averages the parameters. The first peer prints its DHT address."""

import torch
from task import BATCH, Task

# hivemind 1.1.12 decorates an unrelated layer with this, which recent versions of PyTorch have removed.
torch.jit.script = getattr(torch.jit, "script", lambda function: function)

import hivemind  # noqa: E402


def train(task: Task) -> None:
    s = task.settings
    known = [s.contact] if s.rank else []
    dht = hivemind.DHT(initial_peers=known, host_maddrs=[f"/ip4/{s.address}/tcp/0"], start=True)
    if s.rank == 0:
        print(dht.get_visible_maddrs()[0], flush=True)
    optimizer = hivemind.Optimizer(
        dht=dht,
        run_id="run",
        optimizer=task.optimizer,
        batch_size_per_step=BATCH,
        target_batch_size=s.peers * s.period * BATCH,
        use_local_updates=True,
        matchmaking_time=3.0,
        averager_opts={"target_group_size": s.peers, "request_timeout": 1.0},
        tracker_opts={"min_refresh_period": 0.1, "default_refresh_period": 0.3},
        state_averaging_compression=getattr(hivemind.compression, s.options["compression"])(),
    )
    for rows, progress in task.batches():
        task.backward(rows, progress)
        optimizer.step()
    optimizer.state_averager.step(wait_for_delayed_updates=True)
    optimizer.state_averager.step(averaging_round=True, averaging_opts={"timeout": 30})


if __name__ == "__main__":
    task = Task()
    train(task)
    task.report()
