"""Takes the place of a script's node in a simulation."""

import json
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Any

from driftless._connection import Connection
from driftless._errors import DriftlessError, logger
from driftless._node import Node
from driftless._program import flags, program
from driftless._simulation import connect, job


def _ask(request: str, **fields: object) -> bytes:
    with connect(request, **fields) as connection, connection.makefile("rb") as answers:
        return answers.readline()


class SimulatedNode(Node):
    """It has no process, no log and no status. The simulator answers the commands that a script needs."""

    def __init__(self, may_end: bool) -> None:
        self.folder, self.session, self._may_end = Path(job()["folder"]), "simulated", may_end
        (self.folder / "sessions" / self.session).mkdir(parents=True, exist_ok=True)

    def run(self, command: str, *arguments: str) -> Any:
        match command:
            case "invite":
                return {"lets_train": True, "invitation": "(a simulated session needs no invitation)"}
            case "export":
                return json.loads(_ask("export", out=arguments[0].removeprefix("--out=")))
            case "change" if self._may_end:
                return {"in_effect": True}
            case "change":
                raise DriftlessError("only the session's creator can end it")
        raise DriftlessError(f"`driftless {command}` cannot be simulated")

    def connect(self) -> Connection:
        return Connection({"session": self.session}, self.folder, loopback=job())

    def wait_for_end(self) -> None:
        _ask("end")

    def failure(self) -> DriftlessError:
        return DriftlessError("the simulator has stopped")

    def _nothing(self) -> None:
        pass

    status = show_log = show_summary = explain_wait = stop = _nothing


def create(
    name: str, options: dict[str, Any], of_node: Collection[str], save_parameters: Callable[[Path], None]
) -> tuple[Node, Connection]:
    """The simulator first runs peer 0 up to here, to create the session. Afterwards every peer joins that."""
    _check(options, of_node)
    if job()["role"] == "creator":
        tensors = Path(job()["folder"], "tensors.safetensors")
        save_parameters(tensors)
        kept = {option: value for option, value in options.items() if option not in {"dir", *of_node}}
        _ask("create", program=program(), name=name, tensors=str(tensors), flags=flags(kept))
        raise SystemExit
    node = SimulatedNode(may_end=True)
    return node, node.connect()


def join(options: dict[str, Any]) -> tuple[Node, Connection]:
    if job()["number"] == 0:
        raise DriftlessError("in a simulation, peer 0 must call create; give the script the arguments of a creator")
    _check(options, options.keys() - {"dir"})
    node = SimulatedNode(may_end=False)
    return node, node.connect()


def _check(options: dict[str, Any], ignored: Collection[str]) -> None:
    for option in (option for option, value in options.items() if value is not None and value is not False):
        if option.startswith("privacy_"):
            raise DriftlessError(
                f"{option} cannot be simulated, because only a real node adds its noise. Leave it out, or run real "
                "peers on this machine, each with its own `dir`"
            )
        if option in ignored:
            logger.warning("%s is ignored in a simulation, whose scenario describes the peers and their links", option)
