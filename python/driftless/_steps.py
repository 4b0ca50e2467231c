"""The optimizer steps of a language model, as fast as its device allows and in as many passes as its memory needs."""

import contextlib
import importlib.util
import itertools
import math
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import torch
from torch import nn
from transformers.modeling_layers import GradientCheckpointingLayer

from driftless._base import avoid_autocast_copies, move_embedding_to_host
from driftless._device import fastest_precision
from driftless._errors import logger
from driftless._head import Head
from driftless._memory import Budget, is_out_of_memory, out_of_memory, size_text
from driftless._pass_size import Trials
from driftless._passes import IGNORED, Passes, Sequences
from driftless._staging import MAX_BUFFER_BYTES

# For each parameter: the tensors of its size in an optimizer's state, and the temporary ones while it is updated.
_OPTIMIZER_TENSORS = {"AdamW": (2, 3), "Muon": (1, 6), "SGD": (0, 2)}
# These attend in both directions among the tokens of type 0, and without types among all tokens.
_PREFIX_MODELS = ("paligemma",)
# Rounding may change a causal model's logits by this share of what another input does.
_MAX_ROUNDING = 0.02
# A length at which sequences share a pass, even if memory is short.
_SHORT = 16
# A model may have several kinds of blocks, each in several modes. Beyond this many graphs, a block runs uncompiled.
_MAX_GRAPHS = 64


@dataclass(frozen=True)
class Settings:
    """How a device is used. `None` chooses what suits it."""

    device: torch.device
    tokens_per_pass: int | None = None
    precision: str | None = None
    compiles: bool | None = None


def adamw(groups: Any, device: torch.device, **settings: Any) -> torch.optim.Optimizer:
    """With the fused kernel where there is one, and otherwise one tensor at a time, which needs little memory."""
    return torch.optim.AdamW(groups, fused=device.type in ("cpu", "cuda", "mps", "xpu"), **settings)


class Steps:
    """Takes steps on the mean loss per learned token."""

    def __init__(self, model: Any, settings: Settings) -> None:
        self._model, self._device = model, settings.device
        self._passes = Passes.on(self._device, settings.tokens_per_pass)
        # The share of the time for which a GPU may be busy.
        self._share = 1.0
        self._multiply_in(getattr(torch, settings.precision) if settings.precision else fastest_precision(self._device))
        self._blocks = [one for one in model.modules() if isinstance(one, GradientCheckpointingLayer)]
        self._head, self._latest_shape = Head(model, self._device), (0, 0)
        # The modules whose `gradient_checkpointing` is set for each pass.
        self._switches: list[Any] = []
        can_compile = self._device.type == "cuda" and importlib.util.find_spec("triton") is not None
        is_wanted = can_compile if settings.compiles is None else settings.compiles
        self.is_compiled = is_wanted and _has_compiler(self._device)
        if self.is_compiled:
            # A block that cannot be compiled runs as it is. Equal blocks are compiled once.
            torch._dynamo.config.suppress_errors = True
            torch._dynamo.config.recompile_limit = _MAX_GRAPHS
            # The Hub's kernels set and reset a context variable, which would leave recomputed blocks uncompiled.
            torch._dynamo.config.skip_fwd_side_effects_in_bwd_under_checkpoint = True
            for block in self._blocks:
                block.compile(dynamic=True)

    def _multiply_in(self, precision: torch.dtype) -> None:
        self._precision = precision
        if precision != torch.float32:
            avoid_autocast_copies(self._model, precision)
        self._scaler = torch.amp.GradScaler(self._device.type, enabled=precision == torch.float16)

    def _leaves_float16(self, loss: torch.Tensor) -> bool:
        """Changes to bfloat16 after an overflow that no scaling of the loss prevents. Returns whether it has."""
        if self._precision != torch.float16 or (loss.isfinite() and self._scaler.get_scale() >= 1):
            return False
        logger.warning("note: this model overflows in float16, so it is computed in bfloat16")
        self._multiply_in(torch.bfloat16)
        return True

    def prepare(
        self, description: dict[str, Any], budget: Budget, optimizers: Sequence[torch.optim.Optimizer], length: int
    ) -> None:
        """Adopts the limits in a node's `description`, and prepares for sequences of up to `length` tokens."""
        torch.set_num_threads(min(torch.get_num_threads(), description["threads"]))
        self.fit(budget, optimizers, length, description["batch"])
        if self.is_compiled:
            # The session would take the compiler's time for that of a step. A single sequence is compiled separately.
            tokens = torch.zeros(length, dtype=torch.long)
            for count, part in itertools.product((1, 2), (tokens, tokens[:_SHORT])):
                self.gradient([(part, part)] * count, optimizers)
        self._share = 1.0 if self._device.type == "cpu" else description["gpu_share"]

    def fit(self, budget: Budget, optimizers: Sequence[torch.optim.Optimizer], length: int, batch: int) -> None:
        """Sizes the passes for `batch` sequences of up to `length` tokens, and prints the memory that they need.

        Call it before the optimizers have a state. It fails if not even one sequence fits.
        """
        trained, (state, scratch) = _trained(optimizers), _optimizer_bytes(optimizers)
        gradients = sum(tensor.nbytes for tensor in trained)
        # A checkpoint is written from a copy of the state while training goes on.
        on_host = state + min(gradients, MAX_BUFFER_BYTES)
        budget.require(budget.held(on_host) + gradients + state + scratch, on_host)
        if budget.target == math.inf:
            return
        # Every pass but a step's first runs beside the gradients. The shortest one loads kernels and mapped weights.
        for tensor in trained:
            tensor.grad = torch.zeros_like(tensor)
        self._try_pass(1, min(2, length), 1)
        fixed, trials = budget.held(on_host) + state, Trials(self._try_pass, self._device, length)
        kept, kept_peak, is_moved = 0, 0.0, False
        if (peak := trials.one_sequence(budget.target - fixed)) > budget.target - fixed:
            if self._model.supports_gradient_checkpointing:
                kept, kept_peak = trials.longest(peak, self._passes.min_kept, budget.target - fixed)
                self._recompute_above(0)
            peak = trials.one_sequence(budget.ceiling - fixed)
        if fixed + peak > budget.ceiling and not budget.is_shared:
            is_moved = move_embedding_to_host(self._model, self._device)
        if is_moved:
            fixed = budget.held(on_host) + state
            peak = trials.one_sequence(budget.ceiling - fixed)
        if kept:
            self._recompute_above(kept)
        budget.require(fixed + max(peak, scratch), on_host)
        tokens, peak = trials.largest(peak, min(self._passes.tokens, batch * length), budget.target - fixed)
        self._passes.tokens, needed = min(self._passes.tokens, tokens), fixed + max(peak, kept_peak, scratch)
        budget.cap(budget.target if needed <= budget.target else budget.ceiling, on_host)
        passes = f"passes of {tokens} tokens" + f" and {self._recomputation()}" * bool(self._switches)
        passes += ", and the embedding in the system's memory" * is_moved
        print(f"PyTorch needs up to {size_text(needed)} of memory on {self._device}, with {passes}", flush=True)

    def _try_pass(self, count: int, length: int, learned: int) -> None:
        tokens = torch.zeros(length, dtype=torch.long)
        targets = tokens.masked_fill(torch.arange(length) < length - learned, IGNORED)
        # The tensors of compiled blocks cannot be counted, and are fewer.
        with torch.compiler.set_stance("force_eager") if self.is_compiled else contextlib.nullcontext():
            self._backward([(tokens, targets)] * count)

    def take(self, sequences: Sequences, optimizers: Sequence[torch.optim.Optimizer], clip: float) -> torch.Tensor:
        """Returns the loss, or NaN if no token is learned. A step that overflows in float16 is repeated."""
        while True:
            loss = self.gradient(sequences, optimizers)
            if not sequences:
                return loss
            if self._leaves_float16(loss):
                continue
            for optimizer in optimizers:
                self._scaler.unscale_(optimizer)
            norm = nn.utils.clip_grad_norm_(_trained(optimizers), clip)
            # After an overflow, this halves the loss's scale.
            self._scaler.update()
            if not self._scaler.is_enabled() or norm.isfinite():
                break
        for optimizer in optimizers:
            optimizer.step()
        return loss

    def gradient(self, sequences: Sequences, optimizers: Sequence[torch.optim.Optimizer]) -> torch.Tensor:
        """Replaces the gradients, and returns the loss. A batch that does not fit is split further."""
        while True:
            for optimizer in optimizers:
                optimizer.zero_grad()
            try:
                return self._backward(sequences)
            except RuntimeError as error:
                if not is_out_of_memory(error):
                    raise
            # The failed pass's tensors are free only once its exception is gone.
            self._save_memory(*self._latest_shape)

    def _save_memory(self, count: int, length: int) -> None:
        """Avoids another pass like the one that has failed."""
        if count > 1:
            self._passes.tokens = max(length, count * length // 2)
            logger.warning("a batch does not fit into the memory, so a pass now has %d tokens", self._passes.tokens)
        elif length <= self._passes.kept and self._model.supports_gradient_checkpointing:
            self._recompute_above(length // 2 if length // 2 >= self._passes.min_kept else 0)
            logger.warning("one sequence does not fit into the memory, so passes now use %s", self._recomputation())
        else:
            raise out_of_memory(f"one sequence of {length} tokens does not fit into the memory of {self._device}")

    def _recompute_above(self, length: int) -> None:
        """Turns activation checkpointing on for the passes of longer sequences."""
        if self._passes.kept == math.inf:
            # transformers 5 has renamed it.
            enable = getattr(self._model, "activation_checkpointing_enable", None)
            (enable or self._model.gradient_checkpointing_enable)({"use_reentrant": False})
            self._switches = [one for one in self._model.modules() if getattr(one, "gradient_checkpointing", False)]
            for block in self._blocks:
                # Only a block in training mode recomputes. Its layers keep their mode, and so their dropout.
                block.training = True
        self._passes.kept = length

    def _recomputation(self) -> str:
        return "recomputed activations" + f" for sequences above {self._passes.kept} tokens" * (self._passes.kept > 0)

    def loss(self, inputs: torch.Tensor, targets: torch.Tensor, learned: int = 0) -> torch.Tensor:
        """The sum over the learned tokens. Given a whole batch's `learned` tokens, it adds to their mean's gradient."""
        scale = (lambda loss: self._scaler.scale(loss / learned)) if learned else None
        loss = self._head.loss(lambda: self._logits(inputs, targets), targets, scale)
        return self.loss(inputs, targets) if not learned and self._leaves_float16(loss) else loss

    def _logits(self, inputs: torch.Tensor, targets: torch.Tensor) -> torch.Tensor:
        """(B, T, V) for inputs and targets of (B, T)."""
        given = {"input_ids": inputs.to(self._device)}
        if self._model.config.model_type in _PREFIX_MODELS:
            is_learned = (targets.to(self._device) >= 0).long()
            # The prompt ends with the input that predicts the first learned token.
            given["token_type_ids"] = (is_learned.cumsum(1) > is_learned).long()
        with torch.autocast(self._device.type, self._precision, enabled=self._precision != torch.float32):
            logits: torch.Tensor = self._model(**given, use_cache=False).logits
        return logits.float()

    @torch.no_grad()
    def sees_later_tokens(self, tokens: torch.Tensor) -> bool:
        """Whether the first prediction depends on the later of these tokens. The model's dropout must be off."""
        inputs = torch.stack([tokens, tokens[:1].expand_as(tokens)])
        changes = self._logits(inputs, inputs).diff(dim=0)[0].norm(dim=1)
        return bool(changes[0] > _MAX_ROUNDING * changes.max())

    def _backward(self, sequences: Sequences) -> torch.Tensor:
        learned = sum(int((targets >= 0).sum()) for _, targets in sequences)
        total = torch.zeros((), device=self._device)
        for inputs, targets in self._passes.split(sequences):
            begun, self._latest_shape = time.monotonic(), (len(inputs), inputs.shape[1])
            for module in self._switches:
                module.gradient_checkpointing = inputs.shape[1] > self._passes.kept
            total += self.loss(inputs, targets, learned)
            if self._share < 1:
                torch.accelerator.synchronize(self._device)
                time.sleep((time.monotonic() - begun) * (1 / self._share - 1))
        return total / learned


def _has_compiler(device: torch.device) -> bool:
    """Whether a tiny function can be compiled and differentiated. Triton needs a C compiler and Python's headers."""
    try:
        torch.compile(lambda x: (x.sin() * x).sum())(torch.ones(8, device=device, requires_grad=True)).backward()
    except Exception as error:
        reason = str(error).strip().partition("\n")[0]
        logger.warning("note: PyTorch cannot compile on this machine, so it trains more slowly (%s)", reason)
        return False
    return True


def _trained(optimizers: Sequence[torch.optim.Optimizer]) -> list[torch.Tensor]:
    return [one for optimizer in optimizers for group in optimizer.param_groups for one in group["params"]]


def _optimizer_bytes(optimizers: Sequence[torch.optim.Optimizer]) -> tuple[int, int]:
    """The size of their state, and of the temporary tensors of a step."""
    state = scratch = 0
    for optimizer in optimizers:
        moments, copies = _OPTIMIZER_TENSORS[type(optimizer).__name__]
        sizes = [tensor.nbytes for tensor in _trained([optimizer])]
        state += moments * sum(sizes)
        scratch = max(scratch, 0 if optimizer.defaults.get("fused") else copies * max(sizes, default=0))
    return state, scratch
