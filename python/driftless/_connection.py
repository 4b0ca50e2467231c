"""The socket between a training script and its node (crates/external-trainer/trainer-protocol.md)."""

import contextlib
import json
import os
import selectors
import socket
import weakref
from collections.abc import Callable
from pathlib import Path
from typing import Any

import torch

from driftless._errors import DriftlessError

VERSION, REVISION = 1, 3
# Windows has none. Its node listens on the loopback interface instead.
HAS_UNIX_SOCKETS = hasattr(socket, "AF_UNIX")
# With a smaller buffer, the script and its node take turns at copying parameters. The system may grant less.
_SEND_BUFFER = 1 << 21
_open: "weakref.WeakSet[socket.socket]" = weakref.WeakSet()


def _close_in_child() -> None:
    """A DataLoader's workers must not keep the connection open, or the node would not notice that the script died."""
    for connection in list(_open):
        connection.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_in_child)


def _bytes_of(values: torch.Tensor) -> memoryview:
    return values.numpy().data.cast("B")


def _loopback_of(folder: Path, session: str) -> Any:
    for path in folder.glob(f"sessions/{session}*/trainer/loopback.json"):
        return json.loads(path.read_bytes())
    raise DriftlessError("this node runs the session without a script; end it with `driftless stop`")


class Connection:
    """Exchanges lines of JSON and raw tensors. Reading raises EOFError once the node is gone."""

    def __init__(self, status: dict[str, Any], folder: Path, loopback: Any = None) -> None:
        """Attaches to the session of a data folder, of which `driftless status` has said this.

        The simulator gives a `loopback` port and its secret instead.
        """
        is_unix = HAS_UNIX_SOCKETS and loopback is None
        self._socket = socket.socket(socket.AF_UNIX if is_unix else socket.AF_INET)
        with contextlib.suppress(OSError):
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _SEND_BUFFER)
        self._buffer = bytearray()
        _open.add(self._socket)
        request = {"v": 1, "command": "attach", "session": status["session"]}
        try:
            if is_unix:
                self._socket.connect(status["socket"])
            else:
                loopback = loopback or _loopback_of(folder, status["session"])
                self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self._socket.connect(("127.0.0.1", loopback["port"]))
                request["secret"] = loopback["secret"]
        except BaseException as error:
            self.close()
            if isinstance(error, OSError):
                raise EOFError from error
            raise
        self.send(request)
        self.description: dict[str, Any] = self.receive(lambda: None)
        if self.description.get("version") != VERSION or self.description.get("revision", 1) < REVISION:
            self.close()
            mismatch = "the running node is from another release of Driftless; end it with `driftless stop`"
            raise DriftlessError(self.description.get("error", mismatch))

    def send(self, message: dict[str, Any] | torch.Tensor, payload: bytes = b"") -> None:
        """Sends a tensor's values, or a line and its `payload`."""
        data = json.dumps(message).encode() + b"\n" + payload if isinstance(message, dict) else _bytes_of(message)
        # If the node has hung up, the next read returns its last message.
        with contextlib.suppress(ConnectionError):
            self._socket.sendall(data)

    def receive(self, while_waiting: Callable[[], None]) -> dict[str, Any]:
        """Returns the next message, and calls `while_waiting` about once a second until then."""
        while (end := self._buffer.find(b"\n")) < 0:
            chunk = bytearray(1 << 16)
            self._socket.settimeout(1)
            try:
                self._buffer += chunk[: self._read(memoryview(chunk))]
            except TimeoutError:
                while_waiting()
            finally:
                self._socket.settimeout(None)
        message: dict[str, Any] = json.loads(self._buffer[:end])
        del self._buffer[: end + 1]
        return message

    def has_data_within(self, seconds: float) -> bool:
        """Waits until a message begins to arrive or the node hangs up, and returns whether that has happened."""
        with selectors.DefaultSelector() as selector:
            selector.register(self._socket, selectors.EVENT_READ)
            return bool(self._buffer or selector.select(seconds))

    def fill(self, values: torch.Tensor) -> None:
        """Reads a message's payload into a contiguous tensor on the CPU."""
        into = _bytes_of(values)
        done = min(len(self._buffer), len(into))
        into[:done] = self._buffer[:done]
        del self._buffer[:done]
        while done < len(into):
            done += self._read(into[done:])

    def _read(self, into: memoryview) -> int:
        with contextlib.suppress(ConnectionError):
            if count := self._socket.recv_into(into):
                return count
        raise EOFError

    def close(self) -> None:
        self._socket.close()
