"""The socket between a training script and its node. docs/protocol/trainer-protocol.md describes the messages."""

import contextlib
import json
import os
import select
import socket
import weakref
from collections.abc import Callable
from typing import Any

import torch

from driftless._errors import DriftlessError

VERSION = 1
_open: "weakref.WeakSet[socket.socket]" = weakref.WeakSet()


def _close_in_child() -> None:
    """A DataLoader's workers must not keep the connection open, or the node would not notice that the script died."""
    for connection in list(_open):
        connection.close()


os.register_at_fork(after_in_child=_close_in_child)


def _bytes_of(values: torch.Tensor) -> memoryview:
    return values.numpy().data.cast("B")


class Connection:
    """Exchanges lines of JSON and raw tensors. Reading raises EOFError once the node is gone."""

    def __init__(self, path: str, session: str) -> None:
        self._socket = socket.socket(socket.AF_UNIX)
        self._buffer = bytearray()
        _open.add(self._socket)
        try:
            self._socket.connect(path)
        except OSError as error:
            self.close()
            raise EOFError from error
        self.send({"v": 1, "command": "attach", "session": session})
        self.description: dict[str, Any] = self.receive(lambda: None)
        if self.description.get("version") != VERSION:
            self.close()
            mismatch = "the running node is from another release of Driftless; end it with `driftless stop`"
            raise DriftlessError(self.description.get("error", mismatch))

    def send(self, message: dict[str, Any] | torch.Tensor) -> None:
        data = _bytes_of(message) if isinstance(message, torch.Tensor) else json.dumps(message).encode() + b"\n"
        # If the node has hung up, the next read returns its last message.
        with contextlib.suppress(ConnectionError):
            self._socket.sendall(data)

    def receive(self, while_waiting: Callable[[], None]) -> dict[str, Any]:
        """Returns the next message, and calls `while_waiting` about once a second until then."""
        readable = select.poll()
        readable.register(self._socket, select.POLLIN)
        while (end := self._buffer.find(b"\n")) < 0:
            if readable.poll(1000):
                chunk = bytearray(1 << 16)
                self._buffer += chunk[: self._read(memoryview(chunk))]
            else:
                while_waiting()
        message: dict[str, Any] = json.loads(self._buffer[:end])
        del self._buffer[: end + 1]
        return message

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
