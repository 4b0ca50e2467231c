"""`create`, `join`, and the `Peer` that they return."""

import itertools
import os
from collections import deque
from collections.abc import Callable, Iterator, Sized
from functools import cached_property
from types import TracebackType
from typing import Any

import torch
from torch import nn
from torch.utils.data import Dataset, IterableDataset

from driftless import _opening
from driftless._checkpoint import Stateful
from driftless._errors import DriftlessError, logger
from driftless._group import Group, gathered
from driftless._loader import Indices, Loader
from driftless._member import Member
from driftless._parameters import Parameters
from driftless._program import flags


def create(
    name: str,
    model: nn.Module,
    optimizer: torch.optim.Optimizer,
    *,
    dataset_size: int,
    batch_size: int,
    epochs: int | None = None,
    **options: Any,
) -> "Peer":
    """Creates a session that starts from the model's parameters, or resumes the session of this name.

    `batch_size` is per rank. The session ends when all peers together have trained for `epochs` passes over
    `dataset_size` samples; with `private=True`, when the sites have on average. The other keywords are the options of
    `driftless new`, such as `dir`, `method`, `period`, `private`, `start_with` and `up`.
    """
    group, parameters = Group(), Parameters.of(model, optimizer)
    options = {"dataset_size": dataset_size, "batch": batch_size, "epochs": epochs, **options}
    initial = parameters.whole(keep=group.rank == 0)

    def open_session() -> _opening.Opened:
        return _opening.create(name, options, group.size, lambda path: parameters.save(initial, path))

    return Peer(group, parameters, optimizer, open_session)


def join(
    invitation: str | os.PathLike[str], model: nn.Module, optimizer: torch.optim.Optimizer, **options: Any
) -> "Peer":
    """Joins or resumes a session with an invitation, or with a file that contains one.

    The model must have the session's tensors, and its trained parameters are replaced by the session's. The keywords
    are the options of `driftless join`, such as `dir`, `up`, `privacy_budget` and `require_secure_aggregation`.
    """
    return Peer(Group(), Parameters.of(model, optimizer), optimizer, lambda: _opening.join(invitation, options))


class Peer:
    """This script's part in a session. Use it in a `with` block, which loads the certified parameters at its end."""

    progress: float
    """The fraction of the whole session that is done, from 0 to 1. Learning rate schedules should follow this."""
    digest: str | None
    """After the `with` block: the digest of the certified state that the model's parameters are from."""

    def __init__(
        self,
        group: Group,
        parameters: Parameters,
        optimizer: torch.optim.Optimizer,
        open_session: Callable[[], _opening.Opened],
    ) -> None:
        self.progress, self.digest = 0.0, None
        self._steps: deque[tuple[float, Indices]] = deque()
        self._upcoming: list[Indices] = []
        self._losses: list[torch.Tensor] = []
        self._is_in_step = self._is_closed = self._has_warned = False
        self._member = Member(group, open_session)
        try:
            self._member.adopt(parameters, [optimizer])
        except BaseException as error:
            self._member.close(error)
            raise

    def __enter__(self) -> "Peer":
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None) -> None:
        if not self._is_closed:
            self._is_closed = True
            self._member.close(error)
            if error is None:
                self.digest = self._member.load_certified()

    @cached_property
    def invitation(self) -> str:
        """An invitation for one or more peers. It is empty on ranks above 0, and if the session is complete."""
        return self.invite()

    def invite(self, **options: Any) -> str:
        """Creates an invitation with the options of `driftless invite`, such as `once=True` or `group_size=8`."""
        if self._member.group.rank != 0 or self._member.has_ended:
            return ""
        try:
            invited = self._member.node.run("invite", *flags(options))
        except DriftlessError:
            # A session that was complete before runs only briefly.
            if self._member.node.status() is None:
                return ""
            raise
        if not invited["lets_train"]:
            raise DriftlessError(invited["note"])
        return str(invited["invitation"])

    @property
    def is_complete(self) -> bool:
        """Whether the session has reached its end, as opposed to being stopped or left."""
        return self._member.is_complete

    @property
    def batch_size(self) -> int:
        """The session's batch size per rank."""
        return int(self._member.description.get("batch", 0))

    def register_for_checkpointing(self, *objects: Stateful) -> None:
        """Saves and restores these with the optimizer, for example a scheduler and a GradScaler."""
        if self._member.has_begun:
            raise DriftlessError("call register_for_checkpointing before the training loop")
        self._member.checkpoint.others.extend(objects)

    def batches(self, dataset: Dataset[Any], **loader_options: Any) -> Iterator[Any]:
        """Yields this peer's batches until the session ends. Call `step` after each.

        The keywords go to a DataLoader, for example `num_workers`, `collate_fn` and `pin_memory`. Between two batches
        the model's parameters may change, as other peers' updates arrive.
        """
        if isinstance(dataset, (IterableDataset, torch.utils.data.DataLoader)) or not isinstance(dataset, Sized):
            raise DriftlessError(
                "batches needs a dataset with a length and indices, not a DataLoader or a stream. In a private "
                "session, `steps` works with your own loader"
            )
        shared = self._member.description.get("samples")
        if shared not in (None, len(dataset)):
            raise DriftlessError(
                f"this dataset has {len(dataset)} samples, but the session's has {shared}. All peers need the same "
                "dataset, unless the session is created with private=True"
            )
        loader = Loader(dataset, loader_options)
        return (loader.load(wanted, self._following()) for wanted in self._paced(len(dataset), loader.lookahead))

    def steps(self, dataset_size: int) -> Iterator[None]:
        """Like `batches`, for a site that loads its own: yields once for each step that it should take."""
        if self._member.description.get("samples") is not None:
            raise DriftlessError("in a session with a shared dataset, use `batches`, or create it with private=True")
        return (None for _ in self._paced(dataset_size, 0))

    def step(self, loss: torch.Tensor | float) -> None:
        """Reports that the latest batch has been trained on, and its loss."""
        if not self._is_in_step:
            raise DriftlessError("call peer.step(loss) exactly once for each batch")
        value = gathered(loss) if isinstance(loss, torch.Tensor) else torch.tensor(loss)
        if value.numel() != 1:
            raise DriftlessError(f"peer.step needs the batch's mean loss, not a tensor of shape {list(value.shape)}")
        self._is_in_step = False
        # The output of a compiled model may be overwritten by its next run.
        self._losses.append(value.reshape(()).clone())
        if not self._steps:
            losses, self._losses = self._losses, []
            self._member.finish_order(losses)

    def _paced(self, rows: int, lookahead: int) -> Iterator[Indices]:
        if rows < 1:
            raise DriftlessError("the dataset is empty")
        if self._is_closed:
            raise DriftlessError("this peer's `with` block has ended")
        self._member.begin(rows, lookahead)
        while True:
            if self._is_in_step:
                raise DriftlessError("call peer.step(loss) after each batch, before the next one is loaded")
            if not self._steps:
                if (order := self._member.next_order()) is None:
                    return
                per_step = len(order["indices"]) // len(order["progress"])
                self._steps.extend(zip(order["progress"], self._shares(order["indices"], per_step), strict=True))
                self._upcoming = self._shares(order["upcoming"], per_step)
            self.progress, indices = self._steps.popleft()
            self._is_in_step = True
            yield indices

    def _following(self) -> Iterator[Indices]:
        return itertools.chain((indices for _, indices in self._steps), self._upcoming)

    def _shares(self, indices: list[int], per_step: int) -> list[Indices]:
        """This rank's samples of each step."""
        group = self._member.group
        if per_step < self.batch_size * group.size:
            limit = f"this job has {group.size} ranks, but counts for {per_step // self.batch_size}"
            remedy = f"The session's creator can grant more with group_size={group.size}"
            if per_step < group.size:
                raise DriftlessError(f"{limit}, which leaves some without samples. {remedy}")
            if group.rank == 0 and not self._has_warned:
                logger.warning("%s, so its ranks get smaller batches. %s", limit, remedy)
                self._has_warned = True
        steps = range(0, len(indices) - per_step + 1, per_step)
        return [tuple(indices[start + group.rank : start + per_step : group.size]) for start in steps]
