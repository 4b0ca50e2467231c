"""Fine-tunes a model with LoRA on a 4-bit base, with Driftless and with a PyTorch loop, and without quantization.

All three results are evaluated by `transformers` on the same windows of the text's last tenth.
"""

import argparse
import math
import subprocess
import tempfile
from pathlib import Path

import torch
from peft import LoraConfig, get_peft_model
from transformers import AutoModelForCausalLM, AutoTokenizer, PreTrainedModel

CONTEXT, WINDOWS, RATE = 128, 48, 2e-4
NODE = ["--device=cpu", "--listen=127.0.0.1:0", "--no-upnp", "--peers=1"]


def nf4_levels() -> torch.Tensor:
    """Quantiles of the normal distribution, as in Dettmers et al. 2023."""
    last = 1 - (1 / 30 + 1 / 32) / 2
    sides = [sign * torch.special.ndtri(torch.linspace(last, 0.5, n + 1))[:-1] for sign, n in ((1, 8), (-1, 7))]
    levels = torch.cat([*sides, torch.zeros(1)]).sort().values
    return levels / levels.max()


def quantize(model: PreTrainedModel) -> None:
    levels = nf4_levels()
    for name, weight in model.named_parameters():
        if ".layers." in name and weight.ndim == 2:
            blocks = weight.data.view(-1, 64)
            scales = blocks.abs().amax(1, keepdim=True).clamp_min(1e-30)
            blocks.copy_(levels[torch.bucketize(blocks / scales, (levels[1:] + levels[:-1]) / 2)] * scales)


def train(model: torch.nn.Module, windows: torch.Tensor, steps: int) -> None:
    trained = [parameter for parameter in model.parameters() if parameter.requires_grad]
    optimizer = torch.optim.AdamW(trained, betas=(0.9, 0.99), weight_decay=0.01)
    for step, index in enumerate(torch.randperm(len(windows))[:steps]):
        progress = (step + 1) / steps
        decay = 0.1 + 0.45 * (1 + math.cos(math.pi * (progress - 0.05) / 0.95))
        optimizer.param_groups[0]["lr"] = RATE * (progress / 0.05 if progress < 0.05 else decay)
        model(input_ids=windows[index, None], labels=windows[index, None]).loss.backward()
        torch.nn.utils.clip_grad_norm_(trained, 1.0)
        optimizer.step()
        optimizer.zero_grad()


def load(folder: object) -> PreTrainedModel:
    return AutoModelForCausalLM.from_pretrained(str(folder), dtype=torch.float32)


def with_driftless(model: Path, data: Path, steps: int, options: list[str]) -> PreTrainedModel:
    with tempfile.TemporaryDirectory() as folder:
        new = ["new", "quantized", f"--from={model}", f"--data={data}", "--lora", "--batch=1", *options, *NODE]
        for command in (
            [*new, f"--context={CONTEXT}", f"--stop-at={steps * CONTEXT}"],
            ["export", f"--out={folder}/model"],
        ):
            subprocess.run(["driftless", f"--dir={folder}/peer", *command], check=True, capture_output=True)
        return load(f"{folder}/model")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("model", type=Path, help="a folder with a Llama-style model")
    parser.add_argument("data", type=Path, help="a text file")
    parser.add_argument("--steps", type=int, default=100)
    args = parser.parse_args()
    torch.manual_seed(0)
    tokenizer, text = AutoTokenizer.from_pretrained(args.model), args.data.read_text()
    training, validation = (
        torch.tensor(tokenizer(part)["input_ids"]).unfold(0, CONTEXT + 1, CONTEXT)
        for part in (text[: len(text) * 9 // 10], text[len(text) * 9 // 10 :])
    )

    def report(name: str, model: torch.nn.Module) -> None:
        with torch.no_grad():
            batches = validation[:: len(validation) // WINDOWS][:WINDOWS].split(4)
            loss = torch.stack([model(input_ids=batch, labels=batch).loss for batch in batches]).mean()
        print(f"{name}: {loss:.4f} nats per token", flush=True)

    base = load(args.model)
    report("before", base)
    quantize(base)
    report("before, 4 bits", base)
    adapted = get_peft_model(base, LoraConfig(r=16, lora_alpha=32, target_modules="all-linear"))
    train(adapted, training, args.steps)
    report("PyTorch, 4 bits", adapted)
    report("Driftless, 4 bits", with_driftless(args.model, args.data, args.steps, ["--base-bits=4"]))
    report("Driftless", with_driftless(args.model, args.data, args.steps, []))


if __name__ == "__main__":
    main()
