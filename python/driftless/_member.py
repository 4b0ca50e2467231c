"""This script as a member of a session: it carries out the node's commands between its training steps."""

import contextlib
import math
import os
import tempfile
import threading
from array import array
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import torch
from safetensors import safe_open
from safetensors.torch import save_file

from driftless._checkpoint import Checkpoint
from driftless._connection import REVISION, Connection
from driftless._drift import Drift
from driftless._errors import DriftlessError, logger
from driftless._group import Group
from driftless._local import LOCAL_FILE, check_stored
from driftless._node import Node
from driftless._normalization import Normalization
from driftless._opening import Opened, has_taken_part, is_complete, script_folder
from driftless._optimizers import FreshState
from driftless._parameters import Parameters, fingerprint, write
from driftless._rates import RateScale
from driftless._simulation import simulated_peer
from driftless._staging import Staging
from driftless._unread import UnreadSteps
from driftless._validation import Metrics
from driftless._withheld import Withheld

# A GradScaler skips single steps. After this many in a row, a peer would be counted for no work.
MAX_SKIPPED_STEPS = 20
# A script that closes waits this long for the final metrics. After that, its node waits for them in the background.
_CLOSING_SECONDS = 1.0
# A script of this revision answers the command `loss`. Earlier nodes never send it.
_MEASURING_REVISION = 4


class Member:
    """All ranks call the same methods in the same order. Only rank 0 has the node and the connection."""

    def __init__(self, group: Group, open_session: Callable[[], Opened]) -> None:
        self.group = group
        self.node: Node
        self._connection: Connection | None = None

        def describe() -> dict[str, Any] | None:
            self.node, self._connection = open_session()
            return self._connection.description if self._connection else None

        description = group.lead(describe)
        self.description: dict[str, Any] = description or {}
        self.has_ended = self.is_complete = description is None
        self.has_begun = self.resumed = self.is_first_run = False
        self._fresh: Sequence[torch.optim.Optimizer] = ()
        self._scales: list[RateScale] = []
        self._drift = Drift((), ())
        self._normalization = Normalization(torch.nn.Module(), (), group, Path())
        self._withheld: Withheld | None = None
        self._last_loss, self.rate_factor = 0.0, 1.0
        self._skipped = 0
        self.unsent_steps = 0
        self._metrics: Metrics | None = None
        # Whether the script has read the pooled metrics, and whether those of its final report have yet to arrive.
        self._are_metrics_used = self._is_answer_due = False
        self._leaving: threading.Thread | None = None
        # Whether `release` is sure to be called, and whether the node of a complete session takes reports until then.
        self.validates_end = self.is_listened_to = False
        # Whether the node counts this process's CPU time and memory as its own.
        self.obeys_limits = False
        # For a built-in model, this gives the summed loss of a row of tokens, and its number of learned ones.
        self.measure: Callable[[torch.Tensor], torch.Tensor] | None = None

    def adopt(self, parameters: Parameters, optimizers: Sequence[torch.optim.Optimizer]) -> None:
        """Checks that the model is the session's. Nothing is trained or sent before `begin`."""
        self._parameters, self._staging, self._fresh = parameters, Staging(parameters), optimizers
        self._fresh_states = [FreshState(optimizer) for optimizer in optimizers]
        self.checkpoint = Checkpoint(Path(self.description.get("folder", "")), self.group, parameters, optimizers)
        if not self.has_ended:
            self.is_first_run = is_new = not self.group.lead(lambda: has_taken_part(self.node))
            parameters.arrange(self.description, not is_new)
            if self.description.get("statistics") and self.description.get("samples") is None:
                self._withheld = Withheld(parameters, self.description, self.group, is_new)
        if self.description.get("drift_correction"):
            own, marker = parameters.exchanged(), Path(self.description["folder"], "fixed-statistics")
            self._drift = Drift([own[one["name"]] for one in self.description["tensors"]], optimizers)
            averaged = [own[one["name"]] for one in self.description.get("statistics", [])]
            self._normalization = Normalization(parameters.model, averaged, self.group, marker)
        self.unread = UnreadSteps(parameters, self._drift)

    def keep_rest(self) -> None:
        """Stores the tensors that `driftless export` cannot get from the session."""
        tensors, tied = self._parameters.rest()
        if self.group.rank == 0:
            path = Path(self.description["folder"], "rest.safetensors")
            path.parent.mkdir(exist_ok=True)
            save_file(tensors, path.with_suffix(".new"), metadata=tied or None)
            path.with_suffix(".new").replace(path)
        self.checkpoint.save_local()

    def begin(self, rows: int, lookahead: int) -> None:
        """Loads the checkpoint, and tells the node that this script can train."""
        if self.has_begun or self.has_ended:
            return
        # A complete session's node may still accept a script, whose model already has values newer than the checkpoint.
        self.resumed = not self.group.lead(lambda: is_complete(self.node)) and self.checkpoint.load()
        self.has_begun = True
        pid = os.getpid() if self.obeys_limits else None
        revision = REVISION if self.measure is None else _MEASURING_REVISION
        ready = {"ranks": self.group.size, "rows": rows, "lookahead": lookahead, "revision": revision, "pid": pid}
        self._send({**ready, "validates_end": self.validates_end})

    def next_order(self) -> dict[str, Any] | None:
        """Serves the node until it wants training steps. Returns None once the session has ended."""
        order, is_written = self._serve_until("train")
        if order is not None and is_written:
            self._parameters.remember_statistics()
        return order and self._accept(order)

    def _serve_until(self, last: str) -> tuple[dict[str, Any] | None, bool]:
        """Returns the `last` command unless the session has ended, and whether the parameters were changed."""
        is_written = False
        while not self.has_ended:
            command = self.group.lead(lambda: self._receive(self._next_command))
            self._take_metrics(command)
            match command["command"]:
                case kind if kind == last:
                    return command, is_written
                case "read":
                    if not command.get("merges"):
                        self.unsent_steps *= command["start"] > 0
                        self.unread.read((command["start"], command["end"]))
                    self._staging.read(command["start"], command["end"], self._send)
                case "write" | "add" as kind:
                    self._staging.write(command["start"], command["end"], self._fill, adds=kind == "add")
                    is_written = True
                case "loss" if self.measure is not None:
                    row = torch.empty(command["tokens"], dtype=torch.int32, device="cpu")
                    self._fill(row)
                    self._send(self.measure(row))
                case "gradient":
                    self._drift.send_mean(self._send)
                case "correction":
                    self._drift.receive_correction(self._fill)
                case "save":
                    self.checkpoint.save()
                    # What a simulated power cut destroys must not depend on the real disk's speed.
                    if simulated_peer():
                        self.checkpoint.wait()
                    self._send(torch.zeros(1, dtype=torch.uint8, device="cpu"))
                case "end":
                    self.checkpoint.save_local()
                    self.has_ended, self.is_complete = True, command["complete"]
                    self.is_listened_to = command.get("listens", False)
                    if command["error"]:
                        raise DriftlessError(command["error"])
                    if not self.is_complete and self.group.rank == 0:
                        self.node.explain_stop()
        return None, is_written

    def borrow(self) -> Callable[[], None]:
        """Within an order, loads the certified parameters. Returns a function that puts this peer's own back."""
        put_back = self._parameters.keep()
        self._send({"request": "borrow"})
        self._serve_until("validate")

        def give_back() -> None:
            put_back()
            self._send({"request": "return"})

        return give_back

    def report(self, loss: float, accuracy: float | None, samples: int, /, **named: float) -> None:
        """Sends the metrics of the borrowed or the final parameters.

        For the latter, rank 0 waits for the other sites' here only if the script is known to use pooled metrics.
        """
        self._await_answer()
        self._send({"request": "report", "loss": loss, "accuracy": accuracy, "samples": samples, "named": named})
        self._is_answer_due = self.is_listened_to and self._connection is not None
        if self._are_metrics_used or named or self.description.get("best_metric") or simulated_peer():
            self._await_answer()

    def pooled_metrics(self) -> Metrics | None:
        """The latest ones. After a final report, this waits for the other sites'."""
        self._are_metrics_used = True
        if self._leaving is not None:
            self._leaving.join()
        self._await_answer()
        return self._metrics

    def _await_answer(self) -> None:
        if not self._is_answer_due or self._connection is None:
            return
        self._is_answer_due = False
        answer: dict[str, Any] = {}
        with contextlib.suppress(EOFError):
            answer = self._connection.receive(self.node.show_log)
        if "metrics" not in answer:
            logger.warning("the node has stopped, so the final metrics were not pooled")
        self._take_metrics(answer)

    def _take_metrics(self, command: dict[str, Any]) -> None:
        if pooled := command.get("metrics"):
            self._metrics = Metrics._from_message(pooled)

    def _accept(self, order: dict[str, Any]) -> dict[str, Any]:
        self.description |= {key: order[key] for key in ("stop_at", "epoch_samples") if key in order}
        warms_up = order["progress"][0] > 0 and not self.resumed
        self._scales += [RateScale(optimizer, warms_up) for optimizer in self._fresh]
        self._fresh = ()
        self.rate_factor = order.get("rate_factor", 1.0)
        for scale in self._scales:
            scale.factor = self.rate_factor
        rolled_back_at = max(order.get("rolled_back_at", 0), self.checkpoint.rolled_back_at)
        if order.get("afresh") or rolled_back_at > self.checkpoint.rolled_back_at:
            if self._parameters.local and rolled_back_at > self.checkpoint.rolled_back_at and self.group.rank == 0:
                logger.warning(
                    "a rollback does not restore local layers; if they are damaged, stop and delete %s",
                    Path(self.description["folder"], LOCAL_FILE),
                )
            self.checkpoint.rolled_back_at = rolled_back_at
            self._start_afresh()
        if self.description["stop_at"]:
            self._normalization.before_steps(order["progress"][0], self._scales)
        if "tokens" in order:
            order["tokens"] = torch.empty(order["tokens"], dtype=torch.int32, device="cpu")
            self._fill(order["tokens"])
        if self.group.rank == 0:
            self.node.note_progress()
        return order

    def _start_afresh(self) -> None:
        """Forgets what the steps before a rollback or a dropped update have left behind, since it may be damaged."""
        self._drift.forget()
        self._normalization.forget()
        for state in self._fresh_states:
            state.restore()
        for scale in self._scales:
            scale.warm_up()

    def finish_order(self, losses: Sequence[torch.Tensor]) -> None:
        """Reports the loss of each step. Only this waits for a GPU."""
        if self._withheld is not None:
            self._withheld.review()
        # A script waits for this after every order, and each operation on a tensor would add to that.
        means = array("f", self.group.mean([loss.item() for loss in losses]))
        self._count_skipped(means)
        if not all(map(math.isfinite, means)):
            if not self._parameters.are_finite():
                raise DriftlessError("training has diverged, and its parameters were not sent; lower the learning rate")
            # A GradScaler has skipped the step.
            self._parameters.repair_statistics()
            means = array("f", (mean if math.isfinite(mean) else self._last_loss for mean in means))
        self._last_loss = means[-1]
        self._normalization.after_steps(len(means))
        self._send({"request": "losses"}, means.tobytes())

    def _count_skipped(self, losses: Sequence[float]) -> None:
        for loss in losses:
            self._skipped = 0 if math.isfinite(loss) else self._skipped + 1
            if self._skipped == MAX_SKIPPED_STEPS:
                raise DriftlessError(
                    f"training has diverged, since the loss has not been finite for {self._skipped} steps in a row; "
                    "lower the learning rate, check the inputs, or use bfloat16 instead of float16"
                )

    def _send(self, message: dict[str, Any] | torch.Tensor, payload: bytes = b"") -> None:
        if self._connection is not None:
            self._connection.send(message, payload)

    def _next_command(self, connection: Connection) -> dict[str, Any]:
        return connection.receive(self.node.explain_wait)

    def _receive(self, action: Callable[[Connection], Any]) -> Any:
        assert self._connection is not None
        try:
            return action(self._connection)
        except EOFError:
            raise self.node.failure() from None

    def _fill(self, values: torch.Tensor) -> None:
        if self.group.rank == 0:
            self._receive(lambda connection: connection.fill(values))
        self.group.broadcast(values)

    def end_for_all(self) -> None:
        """Ends the session for all members, and waits until they have its last block."""

        def end() -> None:
            if not self.node.run("change", "--end=1", "--yes")["in_effect"]:
                logger.warning("the session ends as soon as enough of its voters are online")
            assert self._connection is not None
            self._connection.close()
            self.node.wait_for_end()

        self.group.lead(end)
        self.has_ended = self.is_complete = True

    def close(self, error: BaseException | None = None) -> None:
        """Ends the session on this peer. After a crash, a node that others depend on keeps running."""
        for scale in self._scales:
            scale.remove()
        self._drift.remove()
        if self._withheld is not None:
            self._withheld.remove()
        self._normalization.release()
        # After an error, other ranks may not take part in collective operations.
        can_save = error is None or (not isinstance(error, Exception) and self.group.size == 1)
        try:
            if self.has_begun and not self.has_ended and can_save:
                self.checkpoint.save()
            if self.has_begun:
                self.checkpoint.wait()
        finally:
            if not self.is_listened_to:
                self._disconnect(has_crashed=isinstance(error, Exception))

    def release(self) -> None:
        """Completes `close` if the node has stayed for the final model's metrics."""
        if not self.is_listened_to:
            return
        self.is_listened_to = False
        if self._is_answer_due and self._connection and not self._connection.has_data_within(_CLOSING_SECONDS):
            self._leaving = threading.Thread(target=self._leave, name="final metrics", daemon=True)
            self._leaving.start()
        else:
            self._leave()

    def _leave(self) -> None:
        self._await_answer()
        self._disconnect(has_crashed=False)

    def _disconnect(self, has_crashed: bool) -> None:
        if self._connection is not None:
            self._connection.close()
        if self.group.rank == 0 and not self.node.is_parent:
            self._stop_node(has_crashed)

    def _stop_node(self, has_crashed: bool) -> None:
        status = self.node.status() if has_crashed else None
        if status and status.get("voter") and status["members"] > 1:
            logger.warning(
                "the node keeps voting for the other members. Run this script again to resume training, or end the "
                "node with `driftless stop --dir %s`",
                self.node.folder,
            )
        else:
            self.node.stop()
            if self.is_complete:
                self.node.show_summary()

    def load_certified(self, is_final: bool) -> str:
        """Replaces the model's tensors by the latest certified ones. Returns their state's digest.

        At the start, frozen tensors and local layers also get back the values that an earlier run has given them.
        """
        parent = self.node.folder if self.group.rank == 0 else None
        # Windows cannot delete a file that is open.
        with tempfile.TemporaryDirectory(dir=parent) as folder, contextlib.ExitStack() as files:
            path = Path(folder, "model.safetensors")

            def export() -> tuple[str, dict[str, list[int]]]:
                exported = self.node.run("export", f"--out={folder}", "--as-stored", *self.node.export_flags)
                if exported["missing"] and is_final:
                    raise DriftlessError("the latest blocks cannot be applied; run this script again to fetch them")
                with safe_open(path, framework="pt") as file:
                    names = file.keys()
                    return exported["digest"], {name: file.get_slice(name).get_shape() for name in names}

            digest, shapes = self.group.lead(export)
            parameters, own = self._parameters, self._parameters.exchanged()
            parameters.check({name: shapes[name] for name in parameters.trained if name in shapes}, parameters.frozen)
            if local := parameters.local_state():
                check_stored(local, shapes, self.group.lead(lambda: script_folder(self.node)))
                own = {name: one for name, one in own.items() if name not in local} if is_final else own | local
            parameters.prepare_to_write()
            file: Any = files.enter_context(safe_open(path, framework="pt")) if self.group.rank == 0 else None
            for name, tensor in (own if is_final else own | parameters.fixed).items():
                if shapes.get(name) == list(tensor.shape):
                    empty = torch.empty(0 if file else tensor.shape, dtype=tensor.dtype, device="cpu")
                    values = file.get_tensor(name).to(tensor.dtype, copy=True) if file else empty
                    self.group.broadcast(values)
                    if name in own or fingerprint(values) != parameters.frozen[name]:
                        write(tensor, slice(None), values.reshape(-1))
        return digest
