"""Frameworks and optimizers of other packages."""

import pytest
import torch
from frameworks import Classifier, points
from helpers import command, create, in_background, python, regression, take_step
from safetensors.torch import load_file
from torch import nn

import driftless


@pytest.mark.parametrize(
    "framework",
    ["pytorch", *(pytest.param(one, marks=pytest.mark.long) for one in ("trainer", "accelerate", "lightning"))],
)
def test_two_peers_end_with_one_state_dict_although_one_is_killed(folders, tmp_path, framework):
    def example(peer, *words):
        return python("-m", "frameworks", framework, "--out", tmp_path / f"{peer}.pt", "--dir", folders[peer], *words)

    creator = example(0, "--peers", 2)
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
    while command(folders[0], "status")[0]["tokens"] < tokens + 1000:
        assert joiner.poll() is None
    command(folders[0], "resume")
    for process in (creator, joiner):
        process.stdout.read()
        assert process.wait() == 0

    first, second = (torch.load(tmp_path / f"{peer}.pt") for peer in range(2))
    torch.testing.assert_close(first, second, rtol=0, atol=0)
    command(folders[1], "export", "--out", tmp_path / "export")
    model, (x, y) = Classifier().eval(), points(2000, seed=1).tensors
    model.load_state_dict(load_file(tmp_path / "export/model.safetensors"), strict=True)
    torch.testing.assert_close(model.state_dict(), first, rtol=0, atol=0)
    assert (model.layers(x).argmax(1) == y).float().mean() > 0.9


def trainer_of(folder, callback, dataset, **settings):
    from transformers import Trainer, TrainingArguments

    settings = {"save_strategy": "no", "disable_tqdm": True, "learning_rate": 0.02, **settings}
    model, rows = Classifier(), [{"x": x, "labels": y} for x, y in points(256, seed=0)]
    arguments = TrainingArguments(folder / "out", **settings)
    return Trainer(model, arguments, train_dataset=dataset or rows, eval_dataset=rows, callbacks=[callback])


def test_the_best_model_of_a_trainer_is_kept(folders):
    from driftless.callback import DriftlessCallback

    # The loss falls, so the first checkpoint is the best by this measure.
    best = {"load_best_model_at_end": True, "metric_for_best_model": "loss", "greater_is_better": True}
    every = {"eval_strategy": "steps", "save_strategy": "steps", "eval_steps": 8, "save_steps": 8}
    trainer = trainer_of(
        folders[0], DriftlessCallback.create("test", start_with=1, dir=folders[0]), None, **best, **every
    )
    trainer.train()
    losses = [line["eval_loss"] for line in trainer.state.log_history if "eval_loss" in line]
    assert trainer.evaluate()["eval_loss"] == pytest.approx(max(losses)) and max(losses) > losses[-1] + 0.1


def test_a_trainer_reads_a_stream(folders):
    from driftless.callback import DriftlessCallback

    class Stream(torch.utils.data.IterableDataset):
        def __iter__(self):
            return ({"x": x, "labels": y} for x, y in points(4096, seed=2))

    callback = DriftlessCallback.create("test", start_with=1, dir=folders[0])
    trainer_of(folders[0], callback, Stream(), max_steps=60).train()
    assert callback.peer.is_complete and command(folders[0], "list")[0]["sessions"]


def test_peft_classifiers_on_a_bfloat16_base_need_no_common_seed(folders, pretrained):
    from peft import LoraConfig, get_peft_model
    from transformers import AutoModelForSequenceClassification

    def classifier():
        base = AutoModelForSequenceClassification.from_pretrained(pretrained, dtype=torch.bfloat16, pad_token_id=0)
        model = get_peft_model(base, LoraConfig(task_type="SEQ_CLS", target_modules="all-linear"))
        return model, torch.optim.AdamW(model.parameters(), 5e-3)

    def train(peer, model, optimizer):
        for ids, labels in peer.batches(dataset):
            # At a constant rate, the last exchanges leave the accuracy to chance.
            optimizer.param_groups[0]["lr"] = 5e-3 * (1 - peer.progress)
            loss = model(input_ids=ids, labels=labels).loss
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()
            peer.step(loss)
        return model.eval()(input_ids=dataset.tensors[0]).logits

    ids = torch.randint(1, 9, (512, 4))
    dataset, models = torch.utils.data.TensorDataset(ids, ids[:, -1] % 2), [classifier(), classifier()]
    creator = create(folders[0], *models[0], start_with=2, epochs=6)
    peers = [creator, driftless.join(creator.invitation, *models[1], dir=folders[1])]
    runs = [in_background(train, peer, *model) for peer, model in zip(peers, models, strict=True)]
    first, second = (run.result() for run in runs)
    assert torch.equal(first, second) and (first.argmax(1) == dataset.tensors[1]).float().mean() > 0.95


@pytest.mark.long
@pytest.mark.parametrize("kind", ["sft", "dpo"])
def test_the_trainers_of_trl(folders, pretrained, kind):
    import datasets
    import trl

    from driftless.callback import DriftlessCallback

    rows = [{"prompt": f"{number} is", "chosen": " good", "rejected": " bad"} for number in range(128)]
    rows = rows if kind == "dpo" else [{"text": row["prompt"] + row["chosen"]} for row in rows]
    make, config = (trl.SFTTrainer, trl.SFTConfig) if kind == "sft" else (trl.DPOTrainer, trl.DPOConfig)
    settings = config(folders[0] / "out", learning_rate=3e-3, logging_steps=4, bf16=False, save_strategy="no")
    callback = DriftlessCallback.create("test", private=False, dir=folders[0])
    trainer = make(str(pretrained), args=settings, train_dataset=datasets.Dataset.from_list(rows), callbacks=[callback])
    trainer.train()
    losses = [line["loss"] for line in trainer.state.log_history if "loss" in line]
    assert callback.peer.is_complete and losses[-1] < 0.7 * losses[0]


@pytest.mark.long
@pytest.mark.parametrize("kind", ["apollo", "8-bit"])
def test_optimizers_that_save_memory_train_and_resume(folders, kind):
    from apollo_torch import APOLLOAdamW
    from torchao.optim import AdamW8bit

    dataset, counts = regression(), []
    for steps in (100, 10**6):
        model = nn.Sequential(nn.Linear(24, 256, bias=False), nn.Linear(256, 1, bias=False))
        low_rank = {"rank": 4, "proj": "random", "scale_type": "channel", "scale": 1, "update_proj_gap": 50}
        groups = [{"params": [model[0].weight], "proj_type": "std", **low_rank}, {"params": [model[1].weight]}]
        optimizer = APOLLOAdamW(groups, lr=3e-3) if kind == "apollo" else AdamW8bit(model.parameters(), lr=3e-3)
        with create(folders[0], model, optimizer, epochs=8) as peer, torch.compiler.set_stance("force_eager"):
            for _, (x, y, _) in zip(range(steps), peer.batches(dataset), strict=False):
                take_step(peer, model, optimizer, x, y)
        counts.append((peer._taken, int(optimizer.state[model[0].weight]["step"])))
    (first, _), (second, total) = counts
    x, y, _ = dataset.tensors
    assert total == first + second and nn.functional.mse_loss(model(x).flatten(), y) < y.var() / 20
