"""Compares the CPU engine with eager PyTorch on one thread, with AdamW. They take turns, and are timed by CPU time."""

import argparse
import json
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import torch
from peft import LoraConfig, get_peft_model
from transformers import AutoModelForCausalLM

sys.path.append(str(Path(__file__).parents[2] / "node/src/cli/commands/bench"))
from pytorch_speed import Gpt, optimizers_for, precisions, tokens_per_second

# Layers, heads, width and context, and the batch size.
GPTS = {
    "gpt:tiny": ((4, 4, 128, 64), 12),
    "gpt:small": ((6, 6, 384, 256), 8),
    "gpt:2-12-768-256": ((2, 12, 768, 256), 4),
}
SECONDS = 2


def compare(
    flags: list[str],
    model: torch.nn.Module,
    logits_of: Callable[..., torch.Tensor],
    batch: int,
    context: int,
    rounds: int,
) -> None:
    """Prints the median ratio of our speed to that of PyTorch's faster precision."""
    tokens, optimizers, pairs = torch.randint(256, (batch, context + 1)), optimizers_for(model, False), []
    command = ["driftless", "--json", "bench", "--optimizer=adamw", f"--batch={batch}", f"--seconds={SECONDS}", *flags]
    for _ in range(rounds):
        ours = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)["tokens_per_cpu_second"]
        theirs, precision = max(
            (tokens_per_second(logits_of, optimizers, tokens, one, SECONDS, time.process_time), str(one))
            for one in precisions(tokens.device)
        )
        pairs.append((ours / theirs, ours, theirs, precision))
    ratio, ours, theirs, precision = statistics.median_low(pairs)
    print(f"{flags[0]}: {ratio:.2f} times PyTorch, {ours:.0f} against {theirs:.0f} tokens/s in {precision}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("base", help="the folder of a model for LoRA, such as SmolLM2-135M")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    torch.set_num_threads(1)
    for name, (sizes, batch) in GPTS.items():
        gpt = Gpt(*sizes, 256)
        compare([f"--model={name}"], gpt, gpt, batch, sizes[3], arguments.rounds)
    base = AutoModelForCausalLM.from_pretrained(arguments.base, dtype=torch.float32)
    tuned = get_peft_model(base, LoraConfig(r=16, target_modules="all-linear"))
    flags = ["--lora=16", f"--from={arguments.base}", "--context=256"]
    compare(flags, tuned, lambda tokens: tuned(tokens, use_cache=False).logits, 1, 256, arguments.rounds)


if __name__ == "__main__":
    main()
