"""A machine on which a PyTorch script trains. The script starts its own node."""

import contextlib
import ctypes
import multiprocessing
import os
import signal
from collections.abc import Iterator
from pathlib import Path

from .network import Home
from .node import Node
from .plan import Machine
from .waiting import until

# Importing PyTorch takes longer than all of a seed's training, so scripts are forked from a process that has done so.
FORKS = multiprocessing.get_context("forkserver")
FORKS.set_forkserver_preload([__name__, "mishaps.training", "torch._dynamo"])


def run_script(number: int, host: str, step: float, is_site: bool, words: str) -> None:
    from . import training

    with open(host) as namespace, open(f"n{number}.log", "ab") as log:
        if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), 0):
            raise OSError(ctypes.get_errno(), f"cannot enter {host}")
        os.dup2(log.fileno(), 2)
    training.main(number, step, is_site, words.split())


class ScriptNode(Node):
    def __init__(self, number: int, machine: Machine, home: Home, is_site: bool) -> None:
        super().__init__(number, machine, home)
        self._is_site = is_site

    def spawn(self, words: str) -> None:
        # A script resumes by being run as it was before.
        if words != "run":
            self._words = words
        Path(f"{self}.attached").unlink(missing_ok=True)
        arguments = (self.number, self.home.host, self.machine.step, self._is_site, self._words)
        self._script = FORKS.Process(target=run_script, args=arguments)
        self._script.start()

    @property
    def pid(self) -> int:
        assert self._script.pid
        return self._script.pid

    @property
    def exit_code(self) -> int | None:
        return self._script.exitcode

    async def is_up(self) -> bool:
        return Path(f"{self}.attached").exists() and await super().is_up()

    def _processes(self) -> Iterator[int]:
        """The script and what it has started, which are all processes in this host's network namespace."""
        if self.exit_code is None:
            yield self.pid
        for folder in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if (folder / "ns/net").samefile(self.home.host):
                    yield int(folder.name)

    def send(self, number: signal.Signals) -> None:
        for pid in self._processes():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    async def kill(self) -> None:
        def is_dead() -> bool:
            self.send(signal.SIGKILL)
            return not list(self._processes())

        await until(f"{self} is dead", is_dead, 0.05)
