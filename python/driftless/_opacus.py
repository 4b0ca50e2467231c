"""Makes Opacus draw its noise and its batches from the system's randomness, whatever the script has seeded.

Noise that another site can compute, or that repeats after a restart, protects nobody. A script need not show its loader
to Driftless, and may seed a generator again at any time, so this changes Opacus itself for the rest of the process.
"""

import functools
import sys
from collections.abc import Callable, Sequence
from typing import Any

import torch

from driftless._errors import DriftlessError
from driftless._simulation import entropy

_SAMPLERS = ("UniformWithReplacementSampler", "DistributedUniformWithReplacementSampler")
# Where the state of a CPU generator has the Mersenne Twister's 624 words, each in 8 bytes.
_WORDS = slice(24, 24 + 8 * 624)


Limit = tuple[Any, float, float]
"""A script's PrivacyEngine, and the epsilon and the delta that it may spend."""


def accountant_of(limit: Limit | None) -> Any:
    """A session's steps are not the script's to choose, so the noise alone does not bound what a site spends."""
    if limit is None:
        raise DriftlessError(
            "a site with Opacus may take more steps than its noise was planned for. Pass "
            "opacus_limit=(privacy_engine, epsilon, delta) to create or join, and it stops sending at that epsilon"
        )
    return limit[0].accountant


def is_spent(limit: Limit | None) -> bool:
    """Whether the steps that have been taken exceed the limit."""
    if limit is None:
        return False
    engine, epsilon, delta = limit
    if not engine.accountant.history:
        raise DriftlessError(
            "the PrivacyEngine of opacus_limit has counted no step; pass the one that made the optimizer"
        )
    return bool(engine.get_epsilon(delta) > epsilon)


def is_used_by(optimizers: Sequence[torch.optim.Optimizer]) -> bool:
    """Whether Opacus wraps one of these, even if the script has not passed the wrapper. It marks their parameters."""
    groups = (group for optimizer in optimizers for group in optimizer.param_groups)
    return any(hasattr(parameter, "summed_grad") for group in groups for parameter in group["params"])


def is_poisson(loader: Any) -> bool:
    """Whether a loader samples as Opacus's does, also if a BatchMemoryManager splits its batches."""
    batches = getattr(loader, "batch_sampler", None)
    return type(getattr(batches, "sampler", batches)).__name__ in _SAMPLERS


def ignore_seeds() -> None:
    """Does nothing unless the script has imported Opacus. Later calls change nothing more."""
    if "opacus" in sys.modules:
        _replace_generators()


@functools.cache
def _replace_generators() -> None:
    from opacus.optimizers import optimizer
    from opacus.utils import uniform_sampler

    seeded = optimizer._generate_noise

    def generate_noise(std: float, reference: torch.Tensor, generator: Any = None, secure_mode: bool = False) -> Any:
        return seeded(std, reference, _instead_of(generator, reference.device), secure_mode)

    for name, module in list(sys.modules.items()):
        if name.startswith("opacus.") and vars(module).get("_generate_noise") is seeded:
            vars(module)["_generate_noise"] = generate_noise
    for name in _SAMPLERS:
        # A sampler reads this for each batch, so a pass that has begun is covered too.
        getattr(uniform_sampler, name).generator = property(
            lambda sampler: _instead_of(vars(sampler)["generator"], torch.device("cpu")),
            lambda sampler, generator: vars(sampler).update(generator=generator),
        )
    # Adaptive clipping adds noise from the global generator to its count of unclipped gradients.
    if adaptive := sys.modules.get("opacus.utils.adaptive_clipping.adaptive_clipping_utils"):
        loss = adaptive.DPTensorFastGradientAdaptiveClipping
        loss._update_clip_and_noise = _unseeded(loss._update_clip_and_noise)


def _unseeded(function: Callable[..., Any]) -> Callable[..., Any]:
    def call(*arguments: Any, **keywords: Any) -> Any:
        with torch.random.fork_rng([]):
            torch.set_rng_state(_instead_of(None, torch.device("cpu")).get_state())
            return function(*arguments, **keywords)

    return call


def _instead_of(generator: torch.Generator | None, device: torch.device) -> torch.Generator:
    """A newly seeded generator. That of Opacus's secure mode, which needs torchcsprng, has no seed and is kept."""
    if generator is not None and "torchcsprng" in sys.modules:
        return generator
    fresh = torch.Generator(device).manual_seed(entropy().getrandbits(64))
    if device.type == "cpu":
        # It uses only 32 bits of a seed, which would repeat within a long run.
        state, words = fresh.get_state(), bytearray(entropy().randbytes(_WORDS.stop - _WORDS.start))
        state[_WORDS] = torch.frombuffer(words, dtype=torch.uint8)
        fresh.set_state(state)
    return fresh
