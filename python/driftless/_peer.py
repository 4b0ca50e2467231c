"""`create`, `join`, and the `Peer` that they return."""

import contextlib
import itertools
import math
import os
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence, Sized
from fractions import Fraction
from functools import cached_property
from types import TracebackType
from typing import Any, ClassVar

import torch
from torch import nn
from torch.utils.data import DataLoader, Dataset, IterableDataset, Subset

from driftless import _fingerprint, _labels, _length, _opacus, _opening
from driftless._checkpoint import Stateful
from driftless._errors import DriftlessError, logger
from driftless._group import Group, gathered
from driftless._loader import Epochs, Indices, Loader, Shuffle, options_of, reseed, sampler_of
from driftless._local import Layers
from driftless._member import Member
from driftless._optimizers import Optimizers, adds_noise, settings_of, without_wrappers
from driftless._parameters import Parameters, fingerprint
from driftless._program import flags, warn_of_ignored
from driftless._randomness import Randomness, global_state
from driftless._rows import dataset_rows, stated_length, stated_rows, training_rows
from driftless._samplers import Sampling, own_class
from driftless._schedules import Position, Schedules
from driftless._simulation import entropy, simulated_peer
from driftless._validation import Metrics, Report

# A framework that has lost some steps, as by a restart, waits for the end if it runs out of them beyond this progress.
_NEARLY_DONE = 0.8


def create(
    name: str,
    model: nn.Module,
    optimizer: Optimizers,
    *,
    dataset_size: int,
    batch_size: int,
    epochs: int | None = None,
    unfreeze: Iterable[nn.Module | torch.Tensor] = (),
    local: Layers = (),
    local_buffers: bool = False,
    shared_buffers: Iterable[str] = (),
    drift_correction: bool = True,
    opacus_limit: _opacus.Limit | None = None,
    check_labels: bool = True,
    **options: Any,
) -> "Peer":
    """Creates a session that starts from the model's parameters, or resumes the session of this name.

    `batch_size` is per rank. The session ends when all peers together have trained for `epochs` passes over
    `dataset_size` samples; with `private=True`, a pass follows from the rows of all sites.
    `unfreeze` lists what is frozen now and will be trained later, and `local` the layers that never leave this peer.
    With `local_buffers`, each peer keeps its own running statistics. In a private session,
    other buffers stay local unless every site names them in `shared_buffers`. The other keywords are the options of
    `driftless new`, such as `dir`, `method`, `period`, `private`, `start_with` and `up`. `drift_correction=False` keeps
    the sites' mean gradients out of their updates. `opacus_limit` is a site's PrivacyEngine, epsilon and delta.
    `check_labels=False` leaves this script's class lists and vocabulary out of the comparison between peers.
    """
    Peer._close_abandoned(name, options)
    group, (model, optimizers) = Group(), without_wrappers(model, optimizer)
    parameters = Parameters.of(model, optimizers, unfreeze, local)
    parameters.share(shared_buffers)
    # A callback states its epochs in samples. Opacus fits its noise to the length, which therefore must not grow.
    pools_epochs = options.pop("_counts_epochs", epochs is not None) and not adds_noise(optimizer)
    rows = options.pop("_counted_rows", None)
    group.lead(lambda: warn_of_ignored("new", options))
    options = {"dataset_size": dataset_size, "batch": batch_size, "epochs": epochs, **options}
    options.setdefault("no_drift_correction", bool(options.get("private")) and not drift_correction)
    save = parameters.initial(local_buffers, bool(options.get("private")), group.rank == 0, pools_epochs)
    peer = Peer(group, parameters, optimizers, lambda: _opening.create(name, options, group.size, save, rows))
    peer._opacus_limit, peer._checks_labels = opacus_limit, check_labels
    peer._is_creator = (simulated := simulated_peer()) is None or simulated.number == 0
    if peer._member.is_first_run and not simulated:
        group.lead(lambda: _labels.announce(peer._member.node))
    has_fixed_end = any(map(options.get, ("equal_weights", "privacy_budget", "privacy_noise")))
    if pools_epochs and peer._is_site and not has_fixed_end and not simulated:
        peer._first_end = peer._member.description["stop_at"]
    return peer._registered(name, options)


def join(
    invitation: str | os.PathLike[str],
    model: nn.Module,
    optimizer: Optimizers,
    *,
    unfreeze: Iterable[nn.Module | torch.Tensor] = (),
    local: Layers = (),
    shared_buffers: Iterable[str] = (),
    drift_correction: bool = True,
    opacus_limit: _opacus.Limit | None = None,
    check_labels: bool = True,
    **options: Any,
) -> "Peer":
    """Joins or resumes a session with an invitation, or with a file that contains one.

    The model must have the session's tensors, and holds the session's values when this returns. The other keywords
    are the options of `driftless join`, such as `dir`, `up`, `privacy_budget` and `require_secure_aggregation`.
    `drift_correction=False` keeps this site's gradients out of its updates. `opacus_limit` and `check_labels` are
    as for `create`.
    """
    if not drift_correction:
        withheld = options.get("withhold") or []
        options["withhold"] = [*([withheld] if isinstance(withheld, str) else withheld), "gradients"]
    if "batch_size" in options:
        raise DriftlessError(
            "the session sets the batch size. If a batch does not fit, split it, add up the parts' gradients, and call "
            "peer.step once for the whole"
        )
    Peer._close_abandoned(invitation, options)
    model, optimizers = without_wrappers(model, optimizer)
    parameters = Parameters.of(model, optimizers, unfreeze, local)
    parameters.share(shared_buffers)
    group = Group()
    group.lead(lambda: warn_of_ignored("join", options))
    peer = Peer(group, parameters, optimizers, lambda: _opening.join(invitation, options))
    peer._opacus_limit, peer._checks_labels = opacus_limit, check_labels
    return peer._registered(invitation, options)


class Peer:
    """This script's part in a session. When the session ends, or `close` is called, the model is the certified one."""

    digest: str | None
    """After `close`: the digest of the certified state that the model's parameters are from."""

    # The open peers of this process, by their name or invitation and their data folder.
    _open: ClassVar[dict[tuple[str, str], "Peer"]] = {}

    def __init__(
        self,
        group: Group,
        parameters: Parameters,
        optimizers: Sequence[torch.optim.Optimizer],
        open_session: Callable[[], _opening.Opened],
    ) -> None:
        self.digest, self._progress, self._taken = None, 0.0, 0
        self._parameters, self._optimizers = parameters, optimizers
        self._steps: deque[tuple[float, Indices]] = deque()
        self._upcoming: list[Indices] = []
        self._shuffle: Shuffle | None = None
        self._losses: list[torch.Tensor] = []
        self._last_loss = torch.zeros((), device="cpu")
        self._schedules = Schedules(optimizers, self._warn)
        self._warned: set[str] = set()
        # The creator's first run keeps the script's random numbers, so that a lone peer trains as one process would.
        self._is_creator = False
        self._randomness: Randomness | None = None
        self._opacus_limit: _opacus.Limit | None = None
        # Only the creator has this, and only if the end follows the sites' rows.
        self._first_end: int | None = None
        self._is_total_used = self._checks_labels = self._is_data_compared = False
        # The steps that the script expects of a whole run, and the most that its framework can still take.
        self._own_length: int | None = None
        self._max_taken = math.inf
        self._passes = 0
        self._position: Position | None = None
        # While the model has the certified weights, this puts the peer's own back.
        self._give_back: Callable[[], None] | None = None
        self._rows = 0
        self._is_in_step = self._is_closed = self._is_in_with = self._is_progress_used = False
        _opacus.ignore_seeds()
        self._member = member = Member(group, open_session)
        try:
            member.adopt(parameters, optimizers)
            script = {
                "optimizer": " and ".join(map(settings_of, optimizers)),
                "initial weights": fingerprint(next(iter(parameters.trained.values()))),
            }
            self._was_complete = group.lead(lambda: member.has_ended or _opening.is_complete(member.node))
            group.lead(lambda: _opening.compare_script(member.node, script, self._was_complete))
            self._schedules.is_first_run, self._schedules.paces = member.is_first_run, member.checkpoint.paces
            member.load_certified(is_final=False)
            if not member.has_ended:
                member.keep_rest()
        except BaseException as error:
            member.close(error)
            raise
        self._version = parameters.version()

    @classmethod
    def _close_abandoned(cls, name: object, options: dict[str, Any]) -> None:
        """A notebook's cell may be run again while its earlier peer is open."""
        peer = cls._open.get((str(name), str(options.get("dir"))))
        if peer is not None and not peer._is_in_with:
            peer._close(KeyboardInterrupt())

    def _registered(self, name: object, options: dict[str, Any]) -> "Peer":
        Peer._open[str(name), str(options.get("dir"))] = self
        return self

    def __enter__(self) -> "Peer":
        self._is_in_with = self._member.validates_end = True
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None) -> None:
        self._close(error)
        self._schedules.remove()
        self._member.release()

    def close(self) -> None:
        """Stops training on this peer, and loads the certified model, unless the script has just loaded another one."""
        self.__exit__(None, None, None)

    def end(self) -> None:
        """Ends the session for all peers, as early stopping needs, and closes this one. Only its creator can."""
        if not self._is_closed and not self._member.has_ended:
            self._member.end_for_all()
            self._report_unsent()
        self.close()

    def _close(self, error: BaseException | None) -> None:
        if self._is_closed:
            return
        self._is_closed, member = True, self._member
        Peer._open = {key: peer for key, peer in Peer._open.items() if peer is not self}
        is_stepping, self._give_back = self._is_in_step and self._give_back is None, None
        is_replaced = self._taken > 0 and not is_stepping and self._version != self._parameters.version()
        self._schedules.remove_at_next_step()
        if error is None and not member.has_ended:
            self._report_unsent()
        member.close(error)
        if error is not None:
            return
        if self._taken > 0 and not is_replaced:
            member.keep_rest()
            if changed := list(self._parameters.changed_frozen()):
                self._warn(f"frozen tensors that the script changes, such as {changed[0]!r}, differ between peers")
        if member.is_complete and self._taken > 0:
            self._report_unused_rows()
        if member.is_complete and member.description and member.group.rank == 0:
            _opening.mark_complete(member.node)
        if is_replaced:
            self._warn("the model keeps the weights that the script has loaded; the session does not have them")
        else:
            self.digest = member.load_certified(is_final=True)
            self._version = self._parameters.version()

    def _report_unsent(self) -> None:
        if unsent := self._member.unsent_steps:
            self._warn(f"the last {unsent} of this peer's {self._taken} steps were not sent yet, and are dropped")

    def _report_unused_rows(self) -> None:
        epoch, end = self._member.description.get("epoch_samples"), self._member.description.get("stop_at")
        if epoch and end and self._rows > max(2 * epoch, end, self._taken * self._samples_per_step):
            self._warn(
                f"the session has ended after {end} samples a site, before this one has seen its {self._rows} rows "
                "once; its creator can choose a longer one with epochs or stop_at"
            )

    def _warn(self, text: str) -> None:
        if self._member.group.rank == 0 and text not in self._warned:
            logger.warning("%s", text)
        self._warned.add(text)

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
    def metrics(self) -> Metrics | None:
        """The latest validation on which the sites have reported, pooled. It arrives between the following steps.

        After a report on the final model, this waits for the other sites' reports.
        """
        return self._member.pooled_metrics()

    @property
    def batch_size(self) -> int:
        """The session's batch size per rank."""
        return int(self._member.description.get("batch", 0))

    @property
    def progress(self) -> float:
        """The fraction of the whole session that is done, from 0 to 1. Learning rate schedules should follow this."""
        self._is_progress_used = True
        return self._progress

    @property
    def rate_factor(self) -> float:
        """The session multiplies the learning rate by this during the current step. `param_groups` leaves it out."""
        return self._member.rate_factor

    @property
    def total_steps(self) -> int | None:
        """The steps of the whole session for a lone peer like this one, if the session has an end.

        If a private session's creator reads this before its loop and does not call `schedule`, other sites' rows do
        not change it.
        """
        self._is_total_used = True
        return self._total_steps

    @property
    def _total_steps(self) -> int | None:
        end = self._member.description.get("stop_at")
        return end and math.ceil(end / self._samples_per_step)

    @property
    def epoch(self) -> int:
        """The session's current pass over the dataset, counted from 0. Without an end, only this peer's steps count."""
        self._is_progress_used = True
        return self._epoch

    @property
    def _epoch(self) -> int:
        end, rows = self._member.description.get("stop_at"), self._epoch_samples(self._rows)
        if end is None:
            return self._taken * self._samples_per_step // rows
        return min(int(self._progress * end / rows + 1e-6), math.ceil(end / rows) - 1)

    def _epoch_samples(self, rows: int) -> int:
        """Sites with different numbers of `rows` have the same epoch."""
        return int(self._member.description.get("epoch_samples") or max(1, rows))

    @property
    def _samples_per_step(self) -> int:
        return max(1, self.batch_size * self._member.group.size)

    def schedule(self, scheduler: Any, steps: int | None = None) -> None:
        """Makes a learning rate scheduler follow the session's progress. The script's own calls of `step` do nothing.

        `steps` is how often one process would step it in a whole run. OneCycleLR and CosineAnnealingLR know that.
        """
        if self._member.description and self._total_steps is None:
            raise DriftlessError("a schedule needs a session with an end; create it with epochs or stop_at")
        if not self._is_closed:
            self._schedules.register(scheduler, steps)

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
        rows, loader = self._length(dataset), Loader(dataset, loader_options)
        self._compare_data(dataset)
        if self._is_closed and self._member.has_ended:
            self._warn("the first loop over `batches` has run through all epochs; `loader` gives one epoch at a time")
        paced = self._paced(rows, loader, distinct=dataset_rows(dataset) if self._is_site else None)
        return (loader.load(wanted, self._following()) for wanted in paced)

    def loader(self, loader: DataLoader[Any]) -> Epochs:
        """Replaces a DataLoader, for a script that loops over epochs. Call `step` after each batch."""
        rows = self._length(loader.dataset, sampler_of(loader))
        self._compare_data(loader.dataset)
        if self._member.description and loader.batch_size not in (None, self.batch_size):
            raise DriftlessError(f"the loader's batch size is {loader.batch_size}, the session's {self.batch_size}")
        sampling, own = Sampling(loader, self._member.group.size), Loader(loader.dataset, options_of(loader))
        distinct = dataset_rows(loader.dataset) if self._is_site else None
        if self._is_site and not sampling.is_plain:
            rows = distinct = self._count_rows(loader)
        if sampling.own_class is not None:
            self._warn(
                f"`loader` trains on the rows that {sampling.own_class.__name__} yields, but shuffles them. If their "
                "order or their batches matter, iterate over your own loader beside `peer.steps(loader)`"
            )

        def one_pass() -> Iterator[Any]:
            for wanted in self._paced(rows, own, is_one_epoch=True, distinct=distinct):
                following = (sampling.rows(positions, self._epoch) for positions in self._following())
                batch = own.load(sampling.rows(wanted, self._epoch), following)
                if (device := getattr(loader, "device", None)) is not None:
                    from accelerate.utils import send_to_device

                    batch = send_to_device(batch, device)
                yield batch
            self._passes += 1

        def batches() -> int:
            return math.ceil(self._epoch_samples(rows) / self._samples_per_step)

        return Epochs(loader.dataset, self.batch_size, batches, one_pass)

    def _length(self, dataset: Dataset[Any], sampler: object = None) -> int:
        """The samples of an epoch. A session with a shared dataset may have been created for the `sampler`'s."""
        if isinstance(dataset, (IterableDataset, DataLoader)) or not isinstance(dataset, Sized):
            raise DriftlessError(
                "this needs a dataset with a length and indices, not a DataLoader or a stream. `loader` takes a "
                "DataLoader, and `steps` works with a stream"
            )
        shared = self._member.description.get("samples")
        if shared not in (None, len(dataset)) and shared != stated_length(sampler):
            raise DriftlessError(
                f"this dataset has {len(dataset)} samples, but the session's has {shared}. All peers need the same "
                "dataset, unless the session is created with private=True"
            )
        if shared and isinstance(dataset, Subset) and any(a > b for a, b in itertools.pairwise(dataset.indices)):
            self._warn(
                "if this dataset is a random_split, seed that alike on all peers, or they train on held-out rows"
            )
        return int(shared or len(dataset))

    def _compare_data(self, dataset: object, tokenizer: object = None) -> None:
        """Compares the script's first dataset with that of its earlier run, and its labels with the creator's."""
        member, parameters = self._member, self._parameters
        if self._is_data_compared or simulated_peer():
            return

        def compare() -> None:
            _opening.compare_data(member.node, _fingerprint.of_dataset(dataset), self._was_complete)
            if not self._was_complete:
                *_, last = parameters.model.parameters()
                has_own_head = any(one is last for one in parameters.local.values())
                found = _labels.labels_of(parameters.model, dataset, tokenizer, has_own_head)
                _labels.compare(member.node, member.description, found if self._checks_labels else {}, self._is_creator)

        member.group.lead(compare)
        self._is_data_compared = True

    @property
    def _is_site(self) -> bool:
        """Whether this peer trains on data of its own."""
        return not self._member.has_ended and self._member.description.get("samples") is None

    def _count_rows(self, loader: Any, batches: int | None = None, samples: int | None = None) -> int:
        """The distinct rows that a site's loader draws. `samples` stands in for the end of a session without one."""
        group, end = self._member.group, self._member.description.get("stop_at")
        # A session runs for a whole period even if its end is nearer, so an early end alone is no reason to refuse.
        end = end and max(end, 2 * self._required_rows)
        if hasattr(loader, "dataset"):
            if rows := training_rows(loader, batches, end, group.gather):
                return rows
            end = stated_rows(loader, batches, group.size) or end
        rows = group.lead(lambda: int(end or samples or 1))
        self._warn(
            f"cannot count the distinct rows that this loader draws, so this site's weight and its privacy rules "
            f"assume {rows}. If it has fewer, give its sampler or stream a __len__ that says so"
        )
        return rows

    @property
    def _required_rows(self) -> int:
        """A simulated site has only the ten-record rule."""
        required = self._member.description.get("required_rows")
        return 10 if required is None else max(1, int(required))

    def _check_rows(self, rows: int) -> None:
        """The node has these rules too, but it would leave the script waiting, and learns only of its first dataset."""
        if rows < (required := self._required_rows):
            raise DriftlessError(
                f"this site trains on {rows} distinct rows, but the ten-record rule or its require_rows allows no "
                f"update from fewer than {required}; check its dataset, its sampler and any limit on its batches"
            )

    def steps(self, dataset_size: int | DataLoader[Any] | None = None) -> Iterator[None]:
        """Like `batches`, for a loop that draws its own: yields once for each step that it should take.

        Pass the loop's DataLoader, if it has one. A private site without one passes its number of distinct rows.
        """
        self._compare_data(getattr(dataset_size, "dataset", None))
        # A sampler of the script's own may split the data with its seed.
        shares_order = not self._is_site and own_class(sampler_of(dataset_size)) is None
        has_own_order = self._keeps_order or (
            (shares_order or _opacus.is_used_by(self._optimizers)) and self._reseed(dataset_size)
        )
        if not self._is_site:
            paced = self._paced(self._member.description.get("samples") or 1)
            return (None for _ in paced) if has_own_order else self._drawn_at_random(paced)
        if dataset_size is None:
            raise DriftlessError("in a private session, `steps` needs this site's DataLoader or its number of rows")
        rows = self._count_rows(dataset_size) if isinstance(dataset_size, DataLoader) else dataset_size
        return (None for _ in self._paced(rows))

    def _drawn_at_random(self, paced: Iterator[Indices]) -> Iterator[None]:
        """Warns if the first step on a shared dataset draws no random number."""
        for _ in paced:
            before = global_state() if self._taken == 0 else None
            yield None
            if before is not None and before == global_state():
                self._warn(
                    "this loop draws nothing from the global generators, so all peers may train on the same batches. "
                    "Draw them with those of torch, numpy or random, whose seeds differ between peers, or use `batches`"
                )

    @property
    def _keeps_order(self) -> bool:
        """The creator's first run draws the batches that the script would draw alone, unless those must be secret."""
        return self._is_creator and self._member.is_first_run and not _opacus.is_used_by(self._optimizers)

    def _reseed(self, loader: Any) -> bool:
        """Gives a script's own loader an order that no other run has. Returns False if it does not shuffle."""
        seed = self._member.group.lead(lambda: entropy().getrandbits(31))
        return _opacus.is_poisson(loader) or reseed(sampler_of(loader), seed)

    def step(self, loss: torch.Tensor | float) -> None:
        """Reports that the latest batch has been trained on, and its loss."""
        if not self._is_in_step:
            raise DriftlessError("call peer.step(loss) exactly once for each batch")
        self._check_own_weights()
        self._parameters.check_frozen()
        if self._randomness is not None:
            self._randomness.check_step()
        value = gathered(loss) if isinstance(loss, torch.Tensor) else torch.tensor(loss, device="cpu")
        if value.numel() != 1:
            raise DriftlessError(f"peer.step needs the batch's mean loss, not a tensor of shape {list(value.shape)}")
        self._is_in_step, self._version = False, self._parameters.version()
        is_last = self._taken + 1 == self._max_taken or self._step_of(self._progress) + 1 == self._total_steps
        self._taken += 1
        self._member.unsent_steps += 1
        self._member.unread.step()
        # The output of a compiled model may be overwritten by its next run.
        self._last_loss = value.reshape(()).clone()
        self._finish_step()
        # A loop that counts its steps asks for no further batch, but its last update must still be sent.
        if is_last:
            self._await_step()

    def _finish_step(self) -> None:
        self._steps.popleft()
        self._losses.append(self._last_loss)
        if not self._steps and _opacus.is_spent(self._opacus_limit):
            self._warn("this site has spent its opacus_limit, so it sends nothing more")
            self._close(None)
        elif not self._steps:
            if self._member.unread.take_back():
                self._version = self._parameters.version()
            losses, self._losses = self._losses, []
            self._member.finish_order(losses)

    def _step_of(self, progress: float) -> int:
        """The steps that a lone peer has taken at this `progress`, at the beginning of a step."""
        steps = progress * (self._member.description.get("stop_at") or 0) / self._samples_per_step
        return min(round(steps), (self._total_steps or 1) - 1)

    def _steps_left(self) -> float:
        """A site's last round is whole, but the script has no part in its steps beyond the session's end."""
        left, progress = self._max_taken - self._taken, self._steps[0][0]
        if not (self._is_site and self._total_steps and self._member.description.get("ends_with_schedule")):
            return left
        return 0 if progress >= 1 else min(left, self._total_steps - self._step_of(progress))

    def _await_step(self) -> bool:
        """Waits until the session wants a step of the script. Returns False if it has ended instead."""
        while not self._is_closed and (self._steps or self._take_order()):
            if self._steps_left() > 0:
                return True
            if self._is_site and self._member.unread.are_fewer(self._required_rows / self._samples_per_step):
                # The end has moved into this round. A trainer that cannot complete the round must not send it.
                if self._taken >= self._max_taken:
                    self._close(None)
                return not self._is_closed
            if (progress := self._steps[0][0]) < _NEARLY_DONE:
                raise DriftlessError(
                    f"the trainer has run out of steps at {progress:.0%} of the session. Run it again without a "
                    "checkpoint of its own, since the session resumes by itself"
                )
            self._finish_step()
        return False

    @contextlib.contextmanager
    def validate(self) -> Iterator[Report]:
        """Gives the model certified weights for a block of code, and then this peer's own again.

        They are the latest, or recent ones that other sites have measured. It yields a function for their metrics.
        After the loop, inside `with peer`, that reports on the final model.
        """
        self._check_own_weights()
        if self._member.has_begun and not self._is_closed:
            self._borrow()
        report = Report(self._report, self._member.description.get("best_metric"))
        try:
            yield report
        finally:
            report._expire()
            if self._give_back is not None:
                self._give_back()
                self._give_back, self._version = None, self._parameters.version()

    def _report(self, *values: Any, **named: float) -> None:
        has_final_weights = self.digest is not None and self._version == self._parameters.version()
        if self._give_back is not None or (self._member.is_listened_to and has_final_weights):
            self._member.report(*values, **named)
        elif self._member.is_listened_to:
            self._warn("the model no longer has the session's final weights, so its metrics were not reported")
        elif self._member.has_begun:
            self._warn("this peer is closed, so these metrics were not reported; validate inside `with peer`")

    def _borrow(self) -> None:
        """The node listens to a script only while it waits for its steps."""
        if self._steps or self._take_order():
            try:
                self._give_back = self._member.borrow()
            except BaseException as error:
                # The connection may be in the middle of a message.
                self._close(error)
                raise
        self._version = self._parameters.version()
        if self._member.has_ended:
            self._close(None)

    def _check_own_weights(self) -> None:
        if self._give_back is not None:
            raise DriftlessError("inside `with peer.validate()`, a script cannot train or validate again")

    def _paced(
        self, rows: int, loader: Loader | None = None, is_one_epoch: bool = False, distinct: int | None = None
    ) -> Iterator[Indices]:
        """Yields the indices of each step, out of `rows`, of which only some may be `distinct`."""
        if rows < 1:
            raise DriftlessError("the dataset is empty")
        if self._is_closed and not self._member.has_ended:
            raise DriftlessError("this peer is closed; call create or join again to resume")
        if not self._member.has_begun and self._version != self._parameters.version() and not self._is_closed:
            raise DriftlessError("weights that are loaded after create or join would be lost; load them before")
        # A loop that was interrupted may be run again, and repeats its last batch.
        self._rows, self._is_in_step = rows, False
        distinct = distinct or rows
        if self._is_site:
            self._check_rows(distinct)
        if not self._member.has_begun:
            # A script may import Opacus after create or join.
            _opacus.ignore_seeds()
            is_secret = self._is_site and _opacus.is_used_by(self._optimizers)
            if (
                is_secret
                and (accountant := _opacus.accountant_of(self._opacus_limit)) not in self._member.checkpoint.others
            ):
                self.register_for_checkpointing(accountant)
            secret = self._member.group.lead(lambda: entropy().getrandbits(128)) if is_secret else 0
            self._shuffle = Shuffle(rows, secret) if is_secret or distinct < rows else None
            self._member.begin(distinct, loader.lookahead if loader else 0)
            # From now on the first round waits for this site, so no other site's rows are counted meanwhile.
            if self._first_end and self._is_total_used and self._member.is_first_run:
                self._fix_length(self._first_end)
            self._schedules.has_unknown_length = self._is_site and not self._is_creator and not self._own_length
            self._own_length = self._own_length or self._total_steps
            if not self._member.has_ended and (self._member.resumed or not self._is_creator):
                self._randomness = Randomness(self._member.group.lead(lambda: entropy().getrandbits(64)), self._warn)
        if self._randomness and loader:
            # The script's own generator then continues after the loop as the creator's does.
            loader.skip_seed()
        with self._randomness.own() if self._randomness else contextlib.nullcontext():
            yield from self._ordered_steps(is_one_epoch)

    def _ordered_steps(self, is_one_epoch: bool) -> Iterator[Indices]:
        epoch = None
        while not self._is_closed:
            self._check_own_weights()
            if self._is_in_step:
                raise DriftlessError("call peer.step(loss) after each batch, before the next one is loaded")
            if not self._await_step():
                self._close(None)
                return
            self._progress, indices = self._steps[0]
            if is_one_epoch and epoch is not None and self._epoch > epoch:
                return
            if self._own_length and (total := self._total_steps):
                self._position = Position(
                    progress=self._progress,
                    share=Fraction(self._step_of(self._progress), total),
                    length=self._own_length,
                    taken=self._taken,
                    epoch=self._epoch,
                    passes=self._passes if is_one_epoch else None,
                    begins_pass=is_one_epoch and epoch is None,
                    is_read=self._is_progress_used,
                )
                self._schedules.follow(self._position)
            epoch, self._is_in_step = self._epoch if epoch is None else epoch, True
            yield indices

    def _fix_length(self, end: int) -> None:
        """Keeps the length by which the script may have bounded its loop."""
        if not self._schedules.are_registered:
            self._member.group.lead(lambda: _length.fix(self._member.node, end))
            self._warn(
                f"this script has asked for the number of steps, so the session keeps its {self._total_steps} whatever "
                "rows the other sites have. For epochs of all sites, use peer.schedule(scheduler) or peer.progress"
            )

    def _take_order(self) -> bool:
        """Serves the node until it wants further steps. Returns False if the session has ended instead."""
        try:
            order = self._member.next_order()
        except BaseException as error:
            # The connection may be in the middle of a message.
            self._close(error)
            raise
        self._version = self._parameters.version()
        if order is not None:
            if self._shuffle is not None:
                order["indices"], order["upcoming"] = self._shuffle.replace(order["indices"], order["upcoming"])
            per_step = len(order["indices"]) // len(order["progress"])
            self._steps.extend(zip(order["progress"], self._shares(order["indices"], per_step), strict=True))
            self._upcoming = self._shares(order["upcoming"], per_step)
            # The ten-record rule also holds for the steps between the last exchange and the end.
            if self._is_site and self._steps_left() * self._samples_per_step < self._required_rows:
                self._member.unread.freeze()
            self._member.unread.keep()
        return order is not None

    def _following(self) -> Iterator[Indices]:
        return itertools.chain((indices for _, indices in itertools.islice(self._steps, 1, None)), self._upcoming)

    def _shares(self, indices: list[int], per_step: int) -> list[Indices]:
        """This rank's samples of each step."""
        group = self._member.group
        if per_step < self.batch_size * group.size:
            limit = f"this job has {group.size} ranks, but counts for {per_step // self.batch_size}"
            remedy = f"The session's creator can grant more with group_size={group.size}"
            if per_step < group.size:
                raise DriftlessError(f"{limit}, which leaves some without samples. {remedy}")
            self._warn(f"{limit}, so its ranks get smaller batches. {remedy}")
        steps = range(0, len(indices) - per_step + 1, per_step)
        return [tuple(indices[start + group.rank : start + per_step : group.size]) for start in steps]
