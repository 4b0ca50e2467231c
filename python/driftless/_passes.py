"""Splits a batch into forward and backward passes of sequences with similar lengths."""

import itertools
import math
from dataclasses import dataclass

import torch
from torch.nn.utils.rnn import pad_sequence

IGNORED = -100
# The inputs and the targets of each sequence.
Sequences = list[tuple[torch.Tensor, torch.Tensor]]
# The default limits of a pass. A CPU gains nothing from a larger one.
_CPU_TOKENS, _GPU_TOKENS = 512, 4096
# The tokens that take about as long as a pass's fixed work, such as reading the weights and launching kernels.
_CPU_OVERHEAD, _GPU_OVERHEAD = 32, 256


@dataclass
class Passes:
    """A pass has at most `tokens`, unless it is a single sequence. Its padding costs no more than another pass."""

    tokens: int
    overhead: int
    # The most tokens whose activations fit into the memory. Only longer sequences have theirs recomputed.
    kept: float = math.inf

    @property
    def min_kept(self) -> int:
        """Recomputing adds up to half to a pass's work, which is less than the overhead of passes shorter than this."""
        return 2 * self.overhead

    @classmethod
    def on(cls, device: torch.device, tokens: int | None) -> "Passes":
        """With the device's default if `tokens` is None."""
        default, overhead = (_CPU_TOKENS, _CPU_OVERHEAD) if device.type == "cpu" else (_GPU_TOKENS, _GPU_OVERHEAD)
        return cls(default if tokens is None else tokens, overhead)

    def split(self, sequences: Sequences) -> list[tuple[torch.Tensor, torch.Tensor]]:
        """The inputs and targets of each pass, as (B, T). Padding is at the end, where causal models ignore it."""
        sequences, passes = sorted(sequences, key=lambda sequence: -len(sequence[0])), []
        while sequences:
            length = len(sequences[0][0])
            tokens = self.tokens if length > self.kept else int(min(self.tokens, self.kept))
            fitting = sequences[: max(1, tokens // length)]
            paddings = itertools.accumulate(length - len(inputs) for inputs, _ in fitting)
            count = sum(padding <= self.overhead for padding in paddings)
            inputs, targets = zip(*sequences[:count], strict=True)
            passes.append((pad_sequence(list(inputs), batch_first=True), pad_sequence(list(targets), True, IGNORED)))
            sequences = sequences[count:]
        return passes
