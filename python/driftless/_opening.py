"""Starts a session's node or finds it running, and attaches to it. Only rank 0 does this."""

import base64
import binascii
import json
import os
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

from driftless._connection import Connection
from driftless._errors import DriftlessError, logger
from driftless._node import Node
from driftless._program import flags
from driftless._simulation import node as simulated
from driftless._simulation import simulated_peer

# The options of `driftless run`. Only these can change after a session was created.
_NODE_OPTIONS = {
    *("listen", "advertise", "bootstrap", "no_upnp", "upnp", "stun", "proxy"),
    *("up", "down", "keep_history", "candidate", "writes_per_day", "folder_moved", "verbose", "tensorboard"),
}
_PREFIX = "driftless1-"

# There is no connection if the session was complete, and its node has exited already.
Opened = tuple[Node, Connection | None]


def create(
    name: str, options: dict[str, Any], ranks: int, save_parameters: Callable[[Path], None], rows: int | None
) -> Opened:
    """Creates the session, or resumes the one with this name. Counted `rows` may differ between runs."""
    counted = {"dataset_size": rows} if rows else {}
    declines_masks = bool(options.get("private")) and options.get("secure_aggregation") is False
    implied = {"group_size": ranks, "no_secure_aggregation": declines_masks}
    if simulated_peer():
        return simulated.create(name, implied | options | counted, _NODE_OPTIONS, save_parameters)
    options = dict(options)
    node = Node(options.pop("dir", None), name)
    if name not in node.ids:
        node.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=node.folder) as scratch:
            tensors = Path(scratch, "tensors.safetensors")
            save_parameters(tensors)
            new_flags = flags(implied | options | counted)
            return _start(node, ["new", f"--tensors={tensors}", *new_flags, "--", name], options)

    def check(before: dict[str, Any]) -> None:
        now = _as_stored(options)
        for option in sorted({*before, *now} - _NODE_OPTIONS):
            if before.get(option) != now.get(option):
                raise DriftlessError(
                    f"a session called {name} exists in {node.folder}, with {option}={before.get(option)!r} instead "
                    f"of {now.get(option)!r}; pass the same settings to resume it, or choose another name"
                )

    node.session = node.ids[name]
    if (before := _stored_options(node)) is not None:
        check(before)
    changeable = {option: value for option, value in options.items() if option in _NODE_OPTIONS}
    return _resume(node, options) or _start(node, ["run", *flags(changeable), node.session], options)


def join(invitation: str | os.PathLike[str], options: dict[str, Any]) -> Opened:
    """Joins the session, or resumes it if it was joined before."""
    if simulated_peer():
        return simulated.join(options)
    options = dict(options)
    text = _text_of(invitation)
    node = Node(options.pop("dir", None), _session_of(text))
    return _resume(node, options) or _start(node, ["join", "-", *flags(options)], options, secret=text)


def _text_of(invitation: str | os.PathLike[str]) -> str:
    is_file = isinstance(invitation, os.PathLike) or os.path.isfile(invitation)
    return Path(invitation).read_text(encoding="utf-8-sig") if is_file else str(invitation)


def _session_of(invitation: str) -> str:
    """The first 16 digits of the session's id, with which an invitation begins. The node checks the rest."""
    _, found, encoded = "".join(invitation.split()).partition(_PREFIX)
    try:
        if found and len(encoded) >= 16:
            return base64.b32decode(encoded[:16].upper())[:8].hex()
    except (binascii.Error, ValueError):
        pass
    raise DriftlessError(f"this is neither an invitation, which starts with `{_PREFIX}`, nor a file that contains one")


def _resume(node: Node, options: dict[str, Any]) -> Opened | None:
    """Attaches to a node that an earlier run has left running. One with other options is stopped instead."""
    if node.status() is None:
        return None
    connection = node.connect()
    if _stored_options(node) == _as_stored(options):
        return node, connection
    if connection is not None:
        connection.close()
    node.stop()
    return None


def _start(node: Node, arguments: list[str], options: dict[str, Any], secret: str = "") -> Opened:
    node.start(arguments, secret)
    try:
        connection = node.connect()
    except BaseException:
        node.abort()
        raise
    node.show_log()
    if connection is not None:
        # A name could be mistaken for another session's id.
        node.session = connection.description["session"][:16]
        store(_options_path(node), _as_stored(options))
    return node, connection


def store(path: Path, value: object) -> None:
    """Replaces a file of JSON in one step."""
    path.parent.mkdir(exist_ok=True)
    path.with_suffix(".tmp").write_text(json.dumps(value))
    path.with_suffix(".tmp").replace(path)


def _new_run(node: Node) -> str:
    return f"in {node.folder}. For a new run, choose another name, or delete this one with `driftless remove`"


def compare_data(node: Node, data: dict[str, Any], is_complete: bool) -> None:
    """A complete session would give a script with other data the old model."""
    path = script_folder(node) / "data.json"
    if not is_complete:
        store(path, data)
    elif path.exists() and any(data.get(part, one) != one for part, one in json.loads(path.read_text()).items()):
        raise DriftlessError(f"this script's session was trained to its end on other data {_new_run(node)}")


def compare_script(node: Node, script: dict[str, str], is_complete: bool) -> None:
    """Notices a script that was changed and still has its session's name. `script` describes each of its parts."""
    path = _options_path(node).with_name("script.json")
    before = json.loads(path.read_text()) if path.exists() else script
    changed = [part for part in script if before.get(part) != script[part]]
    where = _new_run(node)
    if is_complete and "optimizer" in changed:
        raise DriftlessError(
            f"this script has {script['optimizer']}, but its session was trained to its end with {before['optimizer']} "
            + where
        )
    if is_complete:
        ignored = f" Its {' and '.join(changed)} differ from the first run's, and are ignored." if changed else ""
        logger.warning("nothing is trained: this is the model of a complete session %s.%s", where, ignored)
        return
    if "optimizer" in changed:
        logger.warning("resuming with %s a session that had %s %s", script["optimizer"], before["optimizer"], where)
    store(path, script)


def has_taken_part(node: Node) -> bool:
    """Whether an earlier script has accepted this session. A join that was refused does not get as far."""
    return _options_path(node).with_name("script.json").exists()


def is_complete(node: Node) -> bool:
    """Whether an earlier script has seen the session's end."""
    return _options_path(node).with_name("complete").exists()


def mark_complete(node: Node) -> None:
    _options_path(node).with_name("complete").touch()


def script_folder(node: Node) -> Path:
    return node.folder / "sessions" / node.session / "trainer"


def _options_path(node: Node) -> Path:
    return script_folder(node) / "options.json"


def _stored_options(node: Node) -> dict[str, Any] | None:
    path = _options_path(node)
    return json.loads(path.read_text()) if path.exists() else None


def _as_stored(options: dict[str, Any]) -> dict[str, Any]:
    given = {option: value for option, value in options.items() if value is not None and value is not False}
    stored: dict[str, Any] = json.loads(json.dumps(given, default=str))
    return stored
