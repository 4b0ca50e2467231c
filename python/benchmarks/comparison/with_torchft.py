"""torchft's DiLoCo. The first peer also runs the Lighthouse server, and prints its address."""

import torch
from task import Task
from torch.distributed import TCPStore
from torchft import Manager, ProcessGroupGloo
from torchft.coordination import LighthouseServer
from torchft.local_sgd import DiLoCo


def train(task: Task) -> None:
    s, model, optimizer = task.settings, task.model, task.optimizer
    if s.rank == 0:
        lighthouse = LighthouseServer(bind="0.0.0.0:0", min_replicas=s.peers)
        s.contact = lighthouse.address()
        print(s.contact, flush=True)
    store = TCPStore(s.address, 0, is_master=True, wait_for_workers=False)
    manager = Manager(
        ProcessGroupGloo(),
        load_state_dict=optimizer.load_state_dict,
        state_dict=optimizer.state_dict,
        min_replica_size=s.peers,
        use_async_quorum=False,
        init_sync=False,
        rank=0,
        world_size=1,
        store_addr=s.address,
        store_port=store.port,
        lighthouse_addr=s.contact,
        replica_id=str(s.rank),
    )
    rate, momentum = s.options["outer_learning_rate"], s.options["outer_momentum"]
    outer = torch.optim.SGD(model.parameters(), rate, momentum, nesterov=momentum > 0)
    with DiLoCo(manager, [model], optimizer, outer, sync_every=s.period, pin_memory=False):
        for rows, progress in task.batches():
            task.backward(rows, progress)
            optimizer.step()


if __name__ == "__main__":
    task = Task()
    train(task)
    task.report()
