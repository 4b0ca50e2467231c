"""A model's trained tensors and running statistics as the one flat array of float32 that the node reads and writes."""

import bisect
import hashlib
import itertools
import json
import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import torch
from safetensors.torch import save_file
from torch import nn

from driftless._errors import DriftlessError, logger
from driftless._group import gathered, is_sharded, sharded_like
from driftless._local import Layers, names_of

# The number of differences that an error lists.
_LISTED = 5
# With a shared dataset, these buffers are always averaged. Others are, as long as they come to at most this many
# values, or this part of the trained ones, since they are sent without compression.
_STATISTICS = ("running_mean", "running_var", "num_batches_tracked")
_SMALL, _BUFFER_SHARE = 1 << 14, 64
_MOST_REST_BYTES = 1 << 28
_SAME_LOCAL = "Pass the layers that the creator keeps local, and none that it shares, as in local=[model.head]"


def unwrapped(model: nn.Module) -> nn.Module:
    """The model inside DistributedDataParallel and torch.compile, so that names are the same with and without them."""
    if isinstance(model, (nn.parallel.DistributedDataParallel, nn.DataParallel)):
        return unwrapped(model.module)
    if type(model).__name__ == "FullyShardedDataParallel":
        raise DriftlessError("FullyShardedDataParallel flattens parameters; use torch.distributed.fsdp.fully_shard")
    return unwrapped(model.get_submodule("_orig_mod")) if hasattr(model, "_orig_mod") else model


def named(tensors: Iterable[tuple[str, torch.Tensor]]) -> dict[str, torch.Tensor]:
    """Removes what compiled and checkpointed submodules add to the names."""
    return {name.replace("_orig_mod.", "").replace("_checkpoint_wrapped_module.", ""): one for name, one in tensors}


def fingerprint(tensor: torch.Tensor) -> str:
    """A hash of the shape and values. It is the same for bfloat16 weights and their float32 copy."""
    whole = gathered(tensor).cpu()
    values = (whole.float() if whole.is_floating_point() else whole).contiguous().reshape(-1)
    digest = hashlib.sha256(repr(list(whole.shape)).encode())
    digest.update(values.view(torch.uint8).numpy().data)
    return digest.hexdigest()


def persistent_buffers(model: nn.Module) -> dict[str, torch.Tensor]:
    """The buffers in the state_dict. The others are caches, whose shapes may change."""
    persistent = {id(value) for value in model.state_dict(keep_vars=True).values()}
    return named(pair for pair in model.named_buffers() if id(pair[1]) in persistent)


def _widen_adapters(tensors: Mapping[str, torch.Tensor], trained: Mapping[str, torch.Tensor]) -> None:
    """Converts 16-bit tensors that are trained on a frozen base to float32, in place, so the optimizer keeps them."""
    are_narrow = all(one.dtype in (torch.bfloat16, torch.float16) and not is_sharded(one) for one in trained.values())
    if len(trained) < len(tensors) and are_narrow:
        for tensor in [one for name, one in trained.items() if "lora_" in name] or trained.values():
            tensor.grad, tensor.data = None, tensor.data.float()


def _sample(tensor: torch.Tensor) -> torch.Tensor:
    """About a thousand of its values. A tensor's version would not show a change through `.data`."""
    return gathered(tensor).reshape(-1)[:: tensor.numel() // 1000 + 1].to("cpu", copy=True)


def _check_types(tensors: Mapping[str, torch.Tensor], trained: Mapping[str, torch.Tensor]) -> None:
    # Beside float32 adapters, PEFT leaves a new head in the type of the frozen base, whose outputs it takes.
    has_adapters = len(trained) < len(tensors) and any(one.dtype == torch.float32 for one in trained.values())
    for name, tensor in tensors.items():
        if isinstance(tensor, nn.parameter.UninitializedParameter) or tensor.is_meta:
            raise DriftlessError(f"{name} has no values yet; load the model and run it once first")
        if name in trained and tensor.dtype != torch.float32 and not (has_adapters and tensor.element_size() == 2):
            raise DriftlessError(
                f"{name} is {tensor.dtype}, but trained parameters must be float32, or small updates would be rounded "
                "away; call .float() on the model or on its trained modules, and use torch.autocast for mixed precision"
            )


class Parameters:
    """The trained tensors by name, the fingerprints of the frozen ones, and the buffers that are averaged.

    The parameters of `local` layers are neither `trained` nor `frozen`.
    """

    def __init__(
        self,
        model: nn.Module,
        trained: Mapping[str, torch.Tensor],
        frozen: Mapping[str, str],
        local: Iterable[str] = (),
    ) -> None:
        self._local_names = set(local)
        self.local = {name: one for name, one in named(model.named_parameters()).items() if name in self._local_names}
        self.model, self.trained, self.frozen = model, dict(trained), dict(frozen)
        self.fixed = {name: one for name, one in named(model.named_parameters()).items() if name in frozen}
        self._samples = {name: _sample(one) for name, one in self.fixed.items()}
        self._statistics: dict[str, torch.Tensor] = {}
        self._names: list[str] = []
        self._ends: list[int] = []
        self._shared: set[str] = set()
        # The buffers that the script has named in `shared_buffers`.
        self.listed: set[str] = set()
        # For each averaged buffer that stays at this site, the session's values, which the node gets back unchanged.
        self.withheld: dict[str, torch.Tensor] = {}

    @classmethod
    def of(
        cls,
        model: nn.Module,
        optimizers: Sequence[torch.optim.Optimizer],
        unfreeze: Iterable[nn.Module | torch.Tensor],
        local: Layers = (),
    ) -> "Parameters":
        """Those of a script's model. Tied weights are listed once."""
        # DDP has already made its buffers for the gradients' types.
        has_ddp = any(isinstance(one, nn.parallel.DistributedDataParallel) for one in model.modules())
        model = unwrapped(model)
        _reshard(model)
        tensors = named(model.named_parameters())
        later = {id(one) for part in unfreeze for one in (part.parameters() if isinstance(part, nn.Module) else [part])}
        trained = {name: tensor for name, tensor in tensors.items() if tensor.requires_grad or id(tensor) in later}
        if not has_ddp:
            _widen_adapters(tensors, trained)
        _check_types(tensors, trained)
        if not trained:
            raise DriftlessError("the model has no parameter with requires_grad=True")
        known = {id(tensor) for tensor in tensors.values()}
        if not later <= known:
            raise DriftlessError("unfreeze must list modules or parameters of the model")
        if not {id(one) for each in optimizers for group in each.param_groups for one in group["params"]} <= known:
            raise DriftlessError(
                "the optimizer has parameters that are not the model's; create it after the model is moved or sharded. "
                "If a loss has some, pass nn.ModuleDict({'model': model, 'loss': loss}) as the model. Layers that "
                "are to stay at this site must be part of the model too, and listed as in local=[model.head]"
            )
        kept = names_of(local, named(model.named_buffers()) | tensors)
        tensors = {name: one for name, one in tensors.items() if name not in kept}
        trained = {name: one for name, one in trained.items() if name not in kept}
        if not trained:
            raise DriftlessError("local covers every trained parameter; list only the layers that stay at this site")
        frozen = {name: fingerprint(one) for name, one in tensors.items() if name not in trained and _is_used(name)}
        return cls(model, trained, frozen, kept)

    def buffers(self) -> dict[str, torch.Tensor]:
        """The persistent buffers outside the local layers."""
        return {name: one for name, one in persistent_buffers(self.model).items() if name not in self._local_names}

    def local_state(self) -> dict[str, torch.Tensor]:
        """The parameters and persistent buffers of the local layers, and the withheld buffers."""
        names = self._local_names | self.withheld.keys()
        buffers = persistent_buffers(self.model) if names else {}
        return self.local | {name: one for name, one in buffers.items() if name in names}

    def withhold(self, names: Iterable[str]) -> None:
        """Keeps what the steps since the node's last write have done to these buffers, and all later steps."""
        tensors = self.exchanged()
        self.withheld |= {name: self._statistics.get(name, tensors[name]).clone() for name in names}

    def share(self, names: Iterable[str]) -> None:
        """Lets these buffers leave a site with private data, besides the statistics of PyTorch's normalization."""
        self._shared, buffers = {names} if isinstance(names, str) else set(names), self.buffers()
        self.listed = set(self._shared)
        for name in sorted(self._shared):
            if name in self._local_names:
                raise DriftlessError(f"{name!r} is both in local and in shared_buffers; remove it from one of them")
            if name not in buffers or not buffers[name].is_floating_point() or buffers[name].element_size() > 4:
                raise DriftlessError(f"shared_buffers lists {name!r}, but the model has no such buffer of float32")
        layers = (one for one in self.model.modules() if isinstance(one, nn.modules.batchnorm._NormBase))
        statistics = {id(getattr(layer, name)) for layer in layers for name in _STATISTICS}
        self._shared |= {name for name, one in buffers.items() if id(one) in statistics}

    def initial(
        self, has_local_buffers: bool, is_private: bool, keep: bool, pools_epochs: bool
    ) -> Callable[[Path], None]:
        """Gathers what a session starts from, and returns a function that writes it for `driftless new --tensors`.

        Ranks that do not `keep` it only take part.
        """
        buffers = {} if has_local_buffers else self.buffers()
        buffers = {name: one for name, one in buffers.items() if name in self._shared or not is_private}
        room = max(_SMALL, sum(one.numel() for one in self.trained.values()) // _BUFFER_SHARE)
        statistics = {}
        for name, one in sorted(buffers.items(), key=lambda pair: pair[1].numel()):
            if name in self._shared or name.rpartition(".")[2] in _STATISTICS:
                statistics[name] = one
            elif one.is_floating_point() and one.element_size() <= 4 and one.numel() <= room and one.isfinite().all():
                statistics[name], room = one, room - one.numel()
        constants = {name: fingerprint(one) for name, one in buffers.items() if name not in statistics}
        metadata = {
            "pooled_epochs": json.dumps(pools_epochs),
            "frozen": json.dumps(self.frozen),
            "statistics": json.dumps(list(statistics)),
            "constants": json.dumps(constants),
        }
        whole = ((name, gathered(tensor)) for name, tensor in (self.trained | statistics).items())
        tensors = {name: tensor.to("cpu", torch.float32).contiguous() for name, tensor in whole if keep}
        return lambda path: save_file(tensors, path, metadata=metadata)

    def arrange(self, description: Mapping[str, Any], has_taken_part: bool) -> None:
        """Checks that this is the session's model, and adopts its order of tensors."""
        shapes = {tensor["name"]: tensor["shape"] for tensor in description["tensors"]}
        self.check(shapes, {name: one for name, one in description["frozen"].items() if _is_used(name)})
        buffers = self.buffers()
        for tensor in description.get("statistics", []):
            name = tensor["name"]
            shapes[name] = tensor["shape"]
            if name in self._local_names:
                raise DriftlessError(f"{name!r} is local here, but averaged in the session. {_SAME_LOCAL}")
            if name not in buffers or list(buffers[name].shape) != shapes[name]:
                raise DriftlessError(f"this model is not the session's, which has a buffer {name!r} of {shapes[name]}")
        is_site = description.get("samples") is None and description.get("language") is None
        if is_site and not description.get("withholds_statistics"):
            self._check_shared(
                [tensor["name"] for tensor in description.get("statistics", [])], buffers, has_taken_part
            )
        for name, theirs in description.get("constants", {}).items():
            # Stored sessions may have the fingerprint of a dataset under a trained tensor's name.
            if name not in self.trained and (name not in buffers or fingerprint(buffers[name]) != theirs):
                logger.warning(
                    "the buffer %r differs from the creator's, and is not exchanged. If it is a random constant, seed "
                    "PyTorch alike on all peers before the model is built, and call torch.seed() afterwards",
                    name,
                )
        self._names = list(shapes)
        self._ends = list(itertools.accumulate(math.prod(shape) for shape in shapes.values()))

    def _check_shared(self, averaged: list[str], buffers: Iterable[str], has_taken_part: bool) -> None:
        """A site decides for itself which buffers leave it, whatever the creator has chosen."""
        unlisted = [name for name in averaged if name not in self._shared]
        if unlisted and not has_taken_part:
            raise DriftlessError(
                f"this session would send buffers of this site to the others, and replace them by their mean. If they "
                f"hold nothing private, pass shared_buffers={unlisted}"
            )
        if unlisted:
            logger.warning(
                "this site already shares buffers in this session, and continues to send them. If they hold nothing "
                "private, pass shared_buffers=%s; otherwise stop, and create a new session",
                unlisted,
            )
        if local := [name for name in buffers if name not in averaged]:
            logger.warning(
                "these buffers stay at this site: %s. If one is a random constant, draw it from a torch.Generator of "
                "its own, with the same seed at all sites",
                _some(local),
            )

    def check_frozen(self) -> None:
        for name, tensor in self.fixed.items():
            if tensor.requires_grad:
                raise DriftlessError(
                    f"{name!r} was frozen when the session began, so it is neither exchanged nor saved. Create a new "
                    "session in which every peer declares its layer, as in unfreeze=[model.encoder]"
                )

    def changed_frozen(self) -> dict[str, torch.Tensor]:
        """The frozen tensors that the script updates itself, such as a moving average of the weights."""
        comparable = ((name, one) for name, one in self.fixed.items() if one.dtype == self._samples[name].dtype)
        return {name: one for name, one in comparable if not torch.equal(_sample(one), self._samples[name])}

    def remember_statistics(self) -> None:
        tensors = self.exchanged()
        self._statistics = {name: tensors[name].clone() for name in self._names if name not in self.trained}

    def repair_statistics(self) -> None:
        """A GradScaler skips a step that overflows, but BatchNorm has already taken in its values."""
        tensors = self.exchanged()
        for name, earlier in self._statistics.items():
            if not tensors[name].isfinite().all():
                tensors[name].copy_(earlier)

    def version(self) -> int:
        """A number that changes when the script writes to the trained tensors."""
        return sum(tensor._version for tensor in self.trained.values())

    def exchanged(self) -> dict[str, torch.Tensor]:
        """The tensors that a session may hold. A module may replace its buffers, so they are looked up each time."""
        return named(self.model.named_buffers()) | self.withheld | self.trained

    def rest(self) -> tuple[dict[str, torch.Tensor], dict[str, str]]:
        """What `driftless export` needs for a whole state_dict: the other tensors, and the tensor of each tied name."""
        tensors, tied = {}, {}
        stored = self.trained | self.local_state()
        first = {id(one): name for name, one in stored.items()}
        for name, one in named(self.model.state_dict(keep_vars=True).items()).items():
            if isinstance(one, torch.Tensor) and first.setdefault(id(one), name) != name:
                tied[name] = first[id(one)]
            elif isinstance(one, torch.Tensor) and name not in stored:
                tensors[name] = one
        # A large frozen base is not copied.
        if sum(one.numel() * one.element_size() for one in tensors.values()) > _MOST_REST_BYTES:
            tensors = {name: one for name, one in tensors.items() if name not in self.frozen} | self.changed_frozen()
        return {name: gathered(one).to("cpu", copy=True).contiguous() for name, one in tensors.items()}, tied

    def check(self, shapes: Mapping[str, list[int]], frozen: Mapping[str, str]) -> None:
        def state(name: str, shapes: Mapping[str, list[int]], frozen: Mapping[str, str]) -> str:
            return f"trained with shape {shapes[name]}" if name in shapes else "frozen" if name in frozen else "missing"

        own = {name: list(tensor.shape) for name, tensor in self.trained.items()}
        differences = []
        for name in sorted({*shapes, *frozen, *own, *self.frozen}):
            here, there = state(name, own, self.frozen), state(name, shapes, frozen)
            here = "local" if name in self.local else here
            if here != there:
                differences.append(f"{name!r} is {here} here, but {there} in the session")
            elif self.frozen.get(name) != frozen.get(name):
                differences.append(f"{name!r} is frozen with other values than in the session")
        if len(differences) > _LISTED:
            differences[_LISTED:] = [f"and {len(differences) - _LISTED} more"]
        theirs = {*shapes, *frozen}
        if self.local.keys() & theirs or {*own, *self.frozen} > theirs:
            differences.append(_SAME_LOCAL)
        if differences:
            raise DriftlessError("\n  ".join(["this model is not the session's:", *differences]))

    @property
    def length(self) -> int:
        """The values of the flat array."""
        return max(self._ends, default=0)

    def pieces(self, start: int, end: int) -> Iterator[tuple[torch.Tensor, slice]]:
        """The tensors that a range of the flat array covers, each with its part of that range."""
        index, tensors = bisect.bisect_right(self._ends, start), self.exchanged()
        while start < end:
            tensor, last = tensors[self._names[index]], min(end, self._ends[index])
            offset = self._ends[index] - tensor.numel()
            if last > start:
                yield tensor, slice(start - offset, last - offset)
            start, index = last, index + 1

    def keep(self) -> Callable[[], None]:
        """Copies the exchanged tensors to the host, and returns a function that puts them back."""
        self.prepare_to_write()
        tensors = self.exchanged()
        kept = {name: tensors[name].detach().to("cpu", copy=True) for name in self._names}

        @torch.no_grad()
        def put_back() -> None:
            self.prepare_to_write()
            tensors = self.exchanged()
            for name, values in kept.items():
                tensors[name].copy_(values.to(tensors[name].device))

        return put_back

    def prepare_to_write(self) -> None:
        _reshard(self.model)

    def are_finite(self) -> bool:
        return all(bool(gathered(tensor).isfinite().all()) for tensor in self.trained.values())


def _some(names: list[str]) -> str:
    return ", ".join(names[:_LISTED]) + (f" and {len(names) - _LISTED} more" if names[_LISTED:] else "")


def _is_used(name: str) -> bool:
    """PEFT keeps the random original of a head that it has replaced."""
    return ".original_module." not in name


@torch.no_grad()
def write(tensor: torch.Tensor, part: slice, values: torch.Tensor, adds: bool = False) -> None:
    """Replaces a part of the flattened tensor by these values, or `adds` them to it."""
    whole = gathered(tensor).contiguous()
    target = whole.view(-1)[part]
    if adds and target.dtype == torch.float32:
        target.add_(values.to(target.device))
    else:
        target.copy_(target + values.to(target.device) if adds else values)
    if is_sharded(tensor) or not tensor.is_contiguous():
        tensor.copy_(sharded_like(tensor, whole))


def _reshard(model: nn.Module) -> None:
    """After a forward pass without a backward pass, FSDP keeps gathered copies that would hide the parameters."""
    if torch.distributed.is_available() and torch.distributed.is_initialized():
        from torch.distributed.fsdp import FSDPModule

        for module in model.modules():
            if isinstance(module, FSDPModule):
                module.reshard()
