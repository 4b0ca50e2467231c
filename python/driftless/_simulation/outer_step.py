"""Calls a researcher's outer step, once for all simulated peers."""

import copy
import json
from collections import defaultdict
from typing import Any

import torch

from driftless._simulation import connect, function


class _States:
    """The states of one fragment. A proposal may fail, so each call gets a copy of the one that was certified last."""

    def __init__(self) -> None:
        self._after: str | None = None
        self._certified: dict[str, Any] = {}
        self._proposed: dict[str, dict[str, Any]] = {}

    def for_call(self, call: str, after: str | None) -> dict[str, Any]:
        if after != self._after:
            self._after, self._certified, self._proposed = after, self._proposed.get(after or "", {}), {}
        self._proposed[call] = copy.deepcopy(self._certified)
        return self._proposed[call]


def serve() -> None:
    step, states = function.load(), defaultdict[int, _States](_States)
    with connect("step") as connection, connection.makefile("rb") as requests:
        for request in map(json.loads, requests):
            fragment, shapes = request["fragment"], request["shapes"]
            (parameters,) = function.read(requests, 1, shapes)
            result = step(
                parameters,
                function.read(requests, len(request["weights"]), shapes),
                weights=torch.tensor(request["weights"], dtype=torch.float32, device="cpu"),
                staleness=torch.tensor(request["staleness"], device="cpu"),
                state=states[fragment].for_call(request["call"], request["after"]),
                fragment=fragment,
                shapes=shapes,
            )
            moved = function.flat(result, len(parameters), "the new parameters")
            if not moved.isfinite().all():
                raise SystemExit("the new parameters are not finite; if the outer step has diverged, shorten it")
            connection.sendall(moved.numpy().tobytes())
