"""The package on a stand-in GPU. That changes PyTorch for good, so test_devices.py runs these in another process."""

from stand_in_gpu import NAME, gpu

# isort: split
import collections
import random
import re

import pytest
import torch
from helpers import command, create
from peft import LoraConfig, get_peft_model
from safetensors.torch import save_file
from test_language import conversations, join_with_pytorch, stated_memory, twin_sessions
from torch import nn
from transformers import AutoConfig, AutoModelForCausalLM

from driftless import DriftlessError, _finetune, _memory
from driftless.__main__ import _child_parser, main
from driftless._language import _prepare
from driftless._pretrained import Pretrained
from driftless._steps import Settings, Steps


@pytest.fixture(autouse=True)
def fresh_gpu():
    gpu.reset()


@pytest.mark.parametrize(("kind", "precision"), [("muon", "float16"), ("4-bit lora", "bfloat16")])
def test_a_gpu_ends_at_the_loss_of_the_built_in_engine(folders, pretrained, text, tmp_path, capsys, kind, precision):
    lora = ["--from", pretrained, "--lora", "--base-bits=4", "--learning-rate=0.01", "--data", conversations(tmp_path)]
    lora += ["--validation=last", "--batch=8"]
    muon = ["--model=gpt:1-2-32-32", "--data", text]
    invitation = twin_sessions(folders, *(muon if kind == "muon" else lora), "--period=12", "--tokens=9000")
    before = command(folders[0], "eval")[-1]["loss"]
    command(folders[0], "run")
    assert (
        join_with_pytorch(folders[1], invitation, f"--precision={precision}", device=(), limits=["--gpu-share=80%"])
        == 0
    )
    native, pytorch = (command(folder, "eval")[-1]["loss"] for folder in folders[:2])
    assert native < before - 0.2 and pytorch == pytest.approx(native, abs=0.01)
    assert gpu.asynchronous_copies > 0 and gpu.peak <= 1.15 * stated_memory(capsys.readouterr().out)


def test_a_script_validates_and_resumes(folders):
    labels = torch.arange(160) % 4
    images = torch.randn(4, 2, 4, 4)[labels] + 0.5 * torch.randn(160, 2, 4, 4)
    for last_step in (12, None):
        model = nn.Sequential(nn.Conv2d(2, 4, 3), nn.BatchNorm2d(4), nn.ReLU(), nn.Flatten(), nn.Linear(16, 4))
        model.to(NAME, memory_format=torch.channels_last)
        optimizer, scaler = torch.optim.AdamW(model.parameters(), 0.03, fused=True), torch.amp.GradScaler(NAME)
        with create(folders[0], model, optimizer, dataset_size=160, batch_size=16, epochs=5, period=5) as peer:
            peer.register_for_checkpointing(scaler)
            for step, (x, y) in enumerate(peer.batches(torch.utils.data.TensorDataset(images, labels))):
                loss = nn.functional.cross_entropy(model(x.to(NAME)), y.to(NAME))
                optimizer.zero_grad()
                scaler.scale(loss).backward()
                scaler.step(optimizer)
                scaler.update()
                peer.step(loss)
                if step == 9:
                    with peer.validate() as report:
                        report(loss.detach(), samples=16)
                if step == last_step:
                    break
    assert peer.is_complete and (model(images.to(NAME)).argmax(1).cpu() == labels).float().mean() > 0.9


def test_fine_tuning_fails_clearly_without_memory_and_splits_with_little(folders, pretrained, text, tmp_path, capsys):
    (tmp_path / "short.txt").write_text(text.read_text()[:2000])
    words = ["describe", f"--dir={folders[0]}", f"--from={pretrained}", f"--out={tmp_path}"]
    words += ["--data", str(tmp_path / "short.txt"), "--lora=16", "--learning-rate=0.01"]
    gpu.reset(free=100_000)
    assert main(words) == 1
    assert re.search("error: .* memory.*close other programs", capsys.readouterr().err)

    gpu.reset(free=3_000_000)
    arguments, base = _child_parser().parse_args(words), Pretrained(str(pretrained), runs_code=False)
    data = _finetune.read_dataset(arguments, base, None)
    trainer = _finetune.Trainer(arguments, Settings(torch.device(NAME)), base, data)
    before = trainer.validation_loss()
    with create(folders[0], trainer.model, trainer.optimizer, dataset_size=len(data.training), period=2) as peer:
        trainer.train(peer)
    assert trainer.validation_loss() < before
    assert gpu.peak <= min(gpu.free, 1.15 * stated_memory(capsys.readouterr().out))


def test_a_frozen_embedding_moves_to_the_host_if_nothing_else_fits(capsys):
    sizes = {"hidden_size": 64, "intermediate_size": 64, "num_hidden_layers": 1, "num_attention_heads": 2}
    base = AutoModelForCausalLM.from_config(AutoConfig.for_model("llama", vocab_size=4096, **sizes))
    model, tokens = get_peft_model(base, LoraConfig(r=1, init_lora_weights=False)), torch.randint(4096, (1, 9))
    trained = [one for one in model.parameters() if one.requires_grad]
    expected = torch.autograd.grad(model(input_ids=tokens, labels=tokens).loss, trained)
    # The two tables take 2.1 MB, and the logits of a pass 0.4 MB.
    gpu.reset(free=2_500_000)
    steps, optimizers = Steps(model.to(NAME), Settings(torch.device(NAME))), [torch.optim.SGD(trained)]
    steps.fit(_memory.Budget(torch.device(NAME)), optimizers, length=8, batch=1)
    steps.gradient([(tokens[0, :-1], tokens[0, 1:])], optimizers)
    torch.testing.assert_close([one.grad.cpu() for one in trained], list(expected))
    assert "the embedding in the system's memory" in capsys.readouterr().out and gpu.peak <= gpu.free


def random_session(rng, folder):
    """The node's description of a session, and roughly the bytes that training on one sequence takes."""
    width, context, is_gpt2 = rng.choice([32, 64]), rng.choice([32, 64, 128]), rng.random() < 0.4
    config = {"model_type": "gpt2"} if is_gpt2 else {"model_type": "llama", "intermediate_size": 3 * width}
    config |= {"vocab_size": rng.choice([256, 2048]), "hidden_size": width, "max_position_embeddings": context}
    config |= {"num_hidden_layers": rng.randint(1, 5), "num_attention_heads": 4, "bos_token_id": 0, "eos_token_id": 0}
    tensors = dict(AutoModelForCausalLM.from_config(AutoConfig.for_model(**config)).named_parameters())
    shapes = {name: tensor.shape for name, tensor in tensors.items()}
    kind = rng.choice(["adamw", "muon", "sgd", "lora"])
    language = {"config": config, "context": context, "lora": None, "sgd": kind == "sgd", "weight_decay": 0.1}
    language |= {"muon": {"rate": 1, "momentum": 0.9} if kind == "muon" else None, "betas": [0.9, 0.9], "epsilon": 1e-8}
    if kind == "lora":
        save_file({name: tensor.bfloat16() for name, tensor in tensors.items()}, folder / "base")
        language["lora"] = {"rank": 4, "alpha": 8, "base": folder / "base", "tokens": []}
        shapes = {("h.0.mlp.c_fc" if is_gpt2 else "model.layers.0.mlp.up_proj") + ".lora_A.weight": (4, width)}
    table = [{"name": name, "shape": shape} for name, shape in shapes.items()]
    activations = 4 * context * (3 * config["vocab_size"] + 30 * width * config["num_hidden_layers"])
    size = activations + sum(tensor.nbytes for tensor in tensors.values()) * (1 if kind == "lora" else 4)
    return {"language": language, "tensors": table, "batch": rng.randint(3, 6), "threads": 1, "gpu_share": 1}, size


def take_two_steps(description, precision):
    _, optimizers, steps = _prepare(description, Settings(torch.device(NAME), 4096, precision))
    tokens = torch.randint(256, (description["batch"], description["language"]["context"]))
    for _ in range(2):
        assert steps.take([(row, row) for row in tokens], optimizers, 1.0).isfinite()


@pytest.mark.parametrize("seeds", [range(5, 10), pytest.param(range(40), marks=pytest.mark.long)])
def test_the_peak_is_within_the_limit_and_near_the_stated_figure(seeds, tmp_path, monkeypatch, capsys, caplog):
    # The stand-in's tensors are in this process's memory too, and would count twice.
    monkeypatch.setattr(_memory, "_resident", lambda: 0)
    outcomes = collections.defaultdict(list)
    for seed in seeds:
        rng = random.Random(seed)
        description, size = random_session(rng, tmp_path)
        limit, is_shared = int(size * 2 ** rng.uniform(-1.2, 2)), seed % 2 == 1
        gpu.reset(free=10**9 if is_shared else limit, is_shared=is_shared)
        description["memory"] = {"limit": limit if is_shared else None, "free": None}
        try:
            take_two_steps(description, rng.choice(["float32", "bfloat16"]))
        except DriftlessError as error:
            assert "needs at least" in str(error), seed
            outcomes["refused"].append(seed)
        else:
            printed = capsys.readouterr().out
            ratio = gpu.peak / stated_memory(printed)
            # The figure for shared memory also has the host's buffers, which the stand-in does not see.
            assert ratio <= 1.15 and (is_shared or ratio >= 0.5), seed
            is_whole = f"of {description['batch'] * description['language']['context']} tokens" in printed
            outcome = "recomputed" if "recomputed" in printed else "whole" if is_whole else "split"
            outcomes[outcome].append((seed, round(ratio, 2)))
        # No step has had to wait for the allocator's error.
        assert gpu.peak <= limit and "does not fit" not in caplog.text, seed
    print(dict(outcomes))
    assert outcomes.keys() == {"whole", "split", "recomputed", "refused"}
