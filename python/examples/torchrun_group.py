"""A whole `torchrun` job as one member, with DDP or FSDP. It fits a small network to a fixed random function.

torchrun --nproc-per-node 2 torchrun_group.py --invite-ranks 2     # creates the session
torchrun --nproc-per-node 2 torchrun_group.py --fsdp --join INVITATION
"""

import argparse

import torch
import torch.distributed as dist
from torch import nn
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import CPUOffloadPolicy, OffloadPolicy, fully_shard
from torch.utils.data import TensorDataset

import driftless


def task() -> tuple[TensorDataset, nn.Module]:
    generator = torch.Generator().manual_seed(0)
    x = torch.randn(4096, 16, generator=generator)
    dataset = TensorDataset(x, torch.tanh(x @ torch.randn(16, 1, generator=generator) / 4))
    return dataset, nn.Sequential(nn.Linear(16, 33), nn.Tanh(), nn.Linear(33, 1))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--join", metavar="INVITATION")
    parser.add_argument("--invite-ranks", type=int, default=1, help="the ranks that an invited job may have")
    parser.add_argument("--fsdp", action="store_true")
    parser.add_argument("--offload", action="store_true", help="with --fsdp, keep the shards on the CPU")
    parser.add_argument("--dir", help="the data folder")
    args = parser.parse_args()

    dist.init_process_group()
    device = torch.device("cpu")
    if torch.cuda.is_available():
        device = torch.device("cuda", dist.get_node_local_rank())
        torch.cuda.set_device(device)
    dataset, model = task()
    if args.fsdp:
        policy = CPUOffloadPolicy(pin_memory=device.type != "cpu") if args.offload else OffloadPolicy()
        mesh = init_device_mesh(device.type, (dist.get_world_size(),))
        fully_shard(model if args.offload else model.to(device), mesh=mesh, offload_policy=policy)
    else:
        model = nn.parallel.DistributedDataParallel(model.to(device))
    optimizer = torch.optim.AdamW(model.parameters(), lr=3e-3)

    if args.join:
        peer = driftless.join(args.join, model, optimizer, dir=args.dir)
    else:
        options = {"epochs": 10, "start_with": 2, "dir": args.dir}
        peer = driftless.create("group", model, optimizer, dataset_size=len(dataset), batch_size=16, **options)
        print(peer.invite(group_size=args.invite_ranks), flush=True)
    with peer:
        # Each rank gets batches of its own, so no DistributedSampler is needed.
        for x, y in peer.batches(dataset):
            loss = nn.functional.mse_loss(model(x.to(device)), y.to(device))
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()
            peer.step(loss)

    with torch.no_grad():
        x, y = (tensor.to(device) for tensor in dataset.tensors)
        print(f"digest {peer.digest} loss {nn.functional.mse_loss(model(x), y):.6f}\n", end="", flush=True)
    dist.destroy_process_group()


if __name__ == "__main__":
    main()
