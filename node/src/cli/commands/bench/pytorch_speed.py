"""Prints the speed at which eager PyTorch trains a GPT like the built-in one, in float32 and in mixed precision."""

import argparse
import json
import statistics
import time
from collections.abc import Callable

import torch
from torch import nn
from torch.nn import functional


class Block(nn.Module):
    def __init__(self, heads: int, width: int) -> None:
        super().__init__()
        self.heads = heads
        self.qkv = nn.Sequential(nn.LayerNorm(width), nn.Linear(width, 3 * width))
        self.projection = nn.Linear(width, width)
        self.feed_forward = nn.Sequential(
            nn.LayerNorm(width), nn.Linear(width, 4 * width), nn.GELU("tanh"), nn.Linear(4 * width, width)
        )

    def forward(self, x: torch.Tensor) -> torch.Tensor:
        query, key, value = (part.unflatten(2, (self.heads, -1)).transpose(1, 2) for part in self.qkv(x).chunk(3, 2))
        attended = functional.scaled_dot_product_attention(query, key, value, is_causal=True)
        x = x.add(self.projection(attended.transpose(1, 2).flatten(2)))
        return x.add(self.feed_forward(x))


class Gpt(nn.Module):
    def __init__(self, layers: int, heads: int, width: int, context: int, vocabulary: int) -> None:
        super().__init__()
        self.tokens = nn.Parameter(0.02 * torch.randn(vocabulary, width))
        self.positions = nn.Parameter(0.02 * torch.randn(context, width))
        self.blocks = nn.Sequential(*(Block(heads, width) for _ in range(layers)), nn.LayerNorm(width))

    def forward(self, tokens: torch.Tensor) -> torch.Tensor:
        return functional.linear(self.blocks(functional.embedding(tokens, self.tokens) + self.positions), self.tokens)


def optimizers_for(model: nn.Module, has_muon: bool) -> list[torch.optim.Optimizer]:
    trained = {name: one for name, one in model.named_parameters() if one.requires_grad}
    matrices = {name: one for name, one in trained.items() if has_muon and name.startswith("blocks") and one.dim() == 2}
    adamw = torch.optim.AdamW([one for name, one in trained.items() if name not in matrices], fused=True)
    return [adamw, torch.optim.Muon(matrices.values())] if matrices else [adamw]


def precisions(device: torch.device) -> list[torch.dtype]:
    """A CPU without bfloat16 instructions would emulate them, which is far slower than float32."""
    if device.type == "cpu":
        return [torch.float32, *[torch.bfloat16] * torch.ops.mkldnn._is_mkldnn_bf16_supported()]
    has_bf16 = device.type == "cuda" and torch.cuda.is_bf16_supported(including_emulation=False)
    return [torch.float32, torch.bfloat16 if has_bf16 else torch.float16]


def tokens_per_second(
    logits_of: Callable[[torch.Tensor], torch.Tensor],
    optimizers: list[torch.optim.Optimizer],
    tokens: torch.Tensor,
    precision: torch.dtype,
    seconds: float,
    clock: Callable[[], float] = time.perf_counter,
) -> float:
    """The median over the steps after the first."""
    trained = [one for optimizer in optimizers for one in optimizer.param_groups[0]["params"]]
    times: list[float] = []
    while len(times) < 2 or sum(times[1:]) < seconds:
        begun = clock()
        with torch.autocast(tokens.device.type, precision, enabled=precision != torch.float32):
            loss = functional.cross_entropy(logits_of(tokens[:, :-1]).flatten(0, 1), tokens[:, 1:].flatten())
        loss.backward()
        nn.utils.clip_grad_norm_(trained, 1.0)
        for optimizer in optimizers:
            optimizer.step()
            optimizer.zero_grad()
        # Reading a value waits for the device.
        loss.item()
        times.append(clock() - begun)
    return tokens[:, 1:].numel() / statistics.median(times[1:])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sizes", type=int, nargs=6, help="layers, heads, width, context, vocabulary and batch size")
    parser.add_argument("--seconds", type=float, default=10)
    parser.add_argument("--muon", action="store_true")
    arguments = parser.parse_args()
    layers, heads, width, context, vocabulary, batch = arguments.sizes
    device = torch.accelerator.current_accelerator(check_available=True) or torch.device("cpu")
    model = Gpt(layers, heads, width, context, vocabulary).to(device)
    has_muon = arguments.muon and hasattr(torch.optim, "Muon")
    optimizers, tokens = optimizers_for(model, has_muon), torch.randint(vocabulary, (batch, context + 1)).to(device)
    speeds = {
        str(one): round(tokens_per_second(model, optimizers, tokens, one, arguments.seconds))
        for one in precisions(device)
    }
    name = torch.cuda.get_device_name(device) if device.type == "cuda" else device.type
    print(json.dumps({"version": torch.__version__, "device": name, "muon": has_muon, "tokens_per_second": speeds}))


if __name__ == "__main__":
    main()
