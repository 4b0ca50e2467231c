"""The examples, as separate processes."""

import math
import os
import subprocess

import pytest
import torch
from helpers import PYTHON, command, contributions, linear, python, regression, result_of, take_step
from image_classifier import accuracy, cnn, read_mnist
from torch import nn
from torch.utils.data import TensorDataset
from torchrun_group import task

import driftless

MNIST = [PYTHON / "tests/data" / name for name in ("t10k-images-idx3-ubyte.gz", "t10k-labels-idx1-ubyte.gz")]


@pytest.fixture
def hosts(folders):
    """The command prefixes of two network namespaces with a link between them."""
    first, second = names = [f"driftless-{os.getpid()}-{side}" for side in "ab"]
    setup = [f"netns add {name}" for name in names]
    setup.append(f"link add eth0 netns {first} type veth peer name eth0 netns {second}")
    for number, name in enumerate(names, 1):
        setup += [f"-n {name} {words}" for words in (f"addr add 10.52.0.{number}/24 dev eth0", "link set eth0 up")]
        (folders[number - 1] / "config.toml").unlink()
    try:
        if any(subprocess.run(f"ip {words}", shell=True, capture_output=True).returncode for words in setup):
            pytest.skip("network namespaces cannot be created")
        yield [("ip", "netns", "exec", name) for name in names]
    finally:
        for name in names:
            subprocess.run(f"ip netns delete {name}", shell=True, capture_output=True)


def accuracy_alone(samples):
    """Plain PyTorch with the example's model and schedule."""
    torch.manual_seed(0)
    (dataset, validation), model, steps = read_mnist(*MNIST), cnn(), samples // 32
    optimizer = torch.optim.AdamW(model.parameters(), lr=5e-3)
    order = torch.cat([torch.randperm(len(dataset)) for _ in range(samples // len(dataset) + 1)])
    for step, indices in enumerate(order.split(32)[:steps]):
        optimizer.param_groups[0]["lr"] = 5e-3 * (1 + math.cos(math.pi * step / steps)) / 2
        x, y = dataset[indices]
        optimizer.zero_grad()
        nn.functional.cross_entropy(model(x), y).backward()
        optimizer.step()
    return accuracy(model, validation)


@pytest.mark.long
def test_two_hosts_train_a_cnn_although_a_script_is_killed(folders, hosts):
    def example(peer, *words):
        return python("-m", "image_classifier", *MNIST, "--dir", folders[peer], *words, prefix=hosts[peer])

    creator = example(0, "--peers", 2, "--epochs", 8)
    invitation = creator.stdout.readline()
    joiner = example(1, "--join", invitation)
    while not list(folders[1].glob("sessions/*/trainer/checkpoint.pt")):
        assert joiner.poll() is None
        command(folders[0], "status")
    joiner.kill()
    # The creator would finish while the joiner's Python starts.
    command(folders[0], "pause")
    joiner = example(1, "--join", invitation)
    tokens = command(folders[0], "status")[0]["tokens"]
    while command(folders[0], "status")[0]["tokens"] < tokens + 3200:
        assert joiner.poll() is None
    command(folders[0], "resume")

    (first,), (second,) = result_of(creator), result_of(joiner)
    alone = accuracy_alone(sum(counted["tokens"] for counted in contributions(folders[0])))
    print(f"accuracy {first[3]} and {second[3]}; one process {alone:.4f}")
    assert first == second and float(first[3]) > alone - 0.01


@pytest.mark.parametrize("flags", [[], ["--fsdp", "--offload"]], ids=["ddp", "fsdp"])
def test_two_ranks_count_twice(folders, flags):
    dataset, model = task()
    optimizer = torch.optim.AdamW(model.parameters(), lr=3e-3)
    options = {"dataset_size": len(dataset), "batch_size": 16, "epochs": 4, "start_with": 2, "dir": folders[0]}
    with driftless.create("group", model, optimizer, **options) as peer:
        job = ["-m", "torch.distributed.run", "--standalone", "--local-addr=127.0.0.1", "--nproc-per-node=2"]
        group = python(*job, "-m", "torchrun_group", *flags, "--dir", folders[1], "--join", peer.invite(group_size=2))
        for x, y in peer.batches(dataset):
            take_step(peer, model, optimizer, x, y.flatten())
    x, y = dataset.tensors
    loss = nn.functional.mse_loss(model(x), y).item()
    assert result_of(group) == [["digest", peer.digest, "loss", f"{loss:.6f}"]] * 2 and loss < y.var() / 20

    own, counted = command(folders[0], "identity")[0]["key"], contributions(folders[0])
    assert {(one["member"] == own, one["tokens"] / one["steps"]) for one in counted} == {(True, 16), (False, 32)}
    assert all(one["weight"] == one["tokens"] for one in counted if one["weight"] is not None)
    print("tokens", {is_own: sum(c["tokens"] for c in counted if (c["member"] == own) == is_own) for is_own in (1, 0)})


@pytest.mark.long
def test_lora_with_peft(folders, pretrained, text, tmp_path):
    from safetensors.torch import load_file

    out = tmp_path / "adapters"
    result_of(python("-m", "lora", pretrained, text, "--out", out, "--context", 32, "--dir", folders[0]))
    adapters = load_file(out / "adapter_model.safetensors")
    assert all(tensor.any() for tensor in adapters.values()) and all(".lora_" in name for name in adapters)


@pytest.mark.long
def test_two_trainers_end_with_one_model(folders, pretrained, text, tmp_path):
    def example(site, *words):
        out = tmp_path / str(site)
        return python("-m", "trainer_callback", pretrained, text, "--out", out, "--dir", folders[site], *words)

    creator = example(0, "--context", 32, "--sites", 2)
    joiner = example(1, "--context", 32, "--join", creator.stdout.readline())
    assert result_of(creator) == result_of(joiner)
    first, second, before = (
        (folder / "model.safetensors").read_bytes() for folder in (tmp_path / "0", tmp_path / "1", pretrained)
    )
    assert first == second != before


@pytest.mark.parametrize("page", ["README.md", "docs/organizers/python.md"])
def test_the_first_example_of_the_manual(page, folders):
    code = (PYTHON.parent / page).read_text().split("```python")[1].split("```")[0]
    (x, y, _), (model, optimizer) = regression(4096).tensors, linear()
    names = {"model": model, "optimizer": optimizer, "dataset": TensorDataset(x, y[:, None]), "criterion": nn.MSELoss()}
    exec(code.replace("epochs=3", "epochs=3, dir=folder"), {**names, "driftless": driftless, "folder": folders[0]})
    assert nn.functional.mse_loss(model(x).flatten(), y) < y.var() / 10
