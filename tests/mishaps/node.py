"""A machine that runs the program, with a small disk of its own."""

import asyncio
import contextlib
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from needs import ROOT

from .kinds import ENGINE
from .network import Home, shell
from .plan import Machine
from .waiting import TIMEOUT, Complaint, expect, tell, until

DISK = 64 << 30
FULL_DISK = "o space left"
WITH_PYTORCH = f"env DRIFTLESS_PYTHON={sys.executable} PYTHONPATH={ROOT / 'python'} OMP_NUM_THREADS=1"
Object = dict[str, Any]


class Refusal(Complaint):
    """A command has exited with an error."""


class Node:
    def __init__(self, number: int, machine: Machine, home: Home) -> None:
        self.number, self.machine, self.home = number, machine, home
        self.name, self.key = f"n{number}", ""
        self.only_votes = False
        # A mishap holds one of these while it lasts.
        self.busy, self.surroundings = asyncio.Lock(), asyncio.Lock()
        # Each height and digest that `status` has shown, and the highest epsilon that `audit` has.
        self.heads: set[tuple[int, str]] = set()
        self.epsilon = 0.0
        shell(f"mkdir {self}", f"touch {self}.events {self}.log", f"mount -t tmpfs -o size={DISK},mode=700 disk {self}")

    def __str__(self) -> str:
        return self.name

    def spawn(self, words: str) -> None:
        """Starts `new`, `join` or `run`."""
        pace = f"--least-step={round(1e6 * self.machine.step)}"
        command = f"nsenter --net={self.home.host} {WITH_PYTORCH} driftless --dir={self} --json {words} {ENGINE} {pace}"
        with open(f"{self}.events", "ab") as events, open(f"{self}.log", "ab") as log:
            self._process = subprocess.Popen(command.split(), stdin=subprocess.DEVNULL, stdout=events, stderr=log)

    @property
    def pid(self) -> int:
        """The process that the user has started."""
        return self._process.pid

    @property
    def trainer(self) -> int | None:
        """The process of the package's trainer."""
        with contextlib.suppress(OSError):
            for threads in Path(f"/proc/{self.pid}/task").glob("*/children"):
                for child in threads.read_text().split():
                    return int(child)
        return None

    @property
    def exit_code(self) -> int | None:
        return self._process.poll()

    async def is_up(self) -> bool:
        return "height" in await self.status()

    async def start(self, words: str = "run") -> None:
        """A start may fail on a full disk, and a join while the inviter is away. People then repeat the command."""

        async def has_settled() -> bool:
            return self.exit_code is not None or await self.is_up()

        async def attempt() -> bool:
            self.spawn(words)
            await until(f"{self} has started", has_settled)
            if not self.exit_code:
                return True
            tell(failure := f"{self}: `{words}` exits with {self.exit_code}: {self.last_error()}")
            expect(self.exit_code == 1 and (words.startswith("join") or FULL_DISK in failure), failure)
            return False

        await until(f"{self} can {words}", attempt, 5)

    def send(self, number: signal.Signals) -> None:
        """Signals all processes of this machine."""
        self._process.send_signal(number)

    async def kill(self) -> None:
        self.send(signal.SIGKILL)
        await until(f"{self} is dead", lambda: self.exit_code is not None, 0.05)

    async def interrupt(self) -> None:
        self.expect_life()
        os.kill(self.pid, signal.SIGINT)
        await self.expect_exit("Ctrl-C")

    async def expect_exit(self, cause: str) -> None:
        await until(f"{self} exits after {cause}", lambda: self.exit_code is not None, 0.2)
        expect(self.exit_code == 0, f"{self} exits with {self.exit_code} after {cause}: {self.last_error()}")

    def expect_life(self) -> None:
        if self.exit_code is not None:
            raise Complaint(f"{self} has exited with {self.exit_code}: {self.last_error()}")

    async def ask(self, words: str) -> list[Object]:
        """The objects that a short command prints. Raises a `Refusal` if it reports an error."""
        process = await asyncio.create_subprocess_exec(
            *f"driftless --dir={self} --json {words}".split(), stdout=subprocess.PIPE, stderr=subprocess.PIPE
        )
        try:
            output, log = await asyncio.wait_for(process.communicate(), TIMEOUT)
        except TimeoutError:
            raise Complaint(f"{self}: `{words}` hangs") from None
        if code := process.returncode:
            text = f"{self}: `{words}` exits with {code}: {(output or log).decode().strip()}"
            raise Refusal(text) if code == 1 else Complaint(text)
        return [json.loads(line) for line in output.splitlines()]

    async def status(self) -> Object:
        """It is empty without a session. The local socket costs far less than the command does."""
        try:
            async with asyncio.timeout(30):
                # Where the data folder cannot hold the socket, this file names it.
                elsewhere = Path(self.name, "socket")
                path = (elsewhere.exists() and elsewhere.read_text()) or f"{self}/node.sock"
                reader, writer = await asyncio.open_unix_connection(path)
                with contextlib.closing(writer):
                    writer.write(b'{"v":1,"command":"status"}\n')
                    status: Object = json.loads(await reader.readline() or "{}")
        except OSError:
            return {}
        if status.get("height") and status.get("digest"):
            self.heads.add((status["height"], status["digest"]))
        return status

    async def field(self, name: str) -> Any:
        """Waits for a field of the status, which a session lacks while it restarts."""

        async def with_it() -> Object:
            status = await self.status()
            return status if name in status else {}

        return (await until(f"{self} shows its {name}", with_it))[name]

    def events(self, name: str) -> Iterator[Object]:
        with open(f"{self}.events") as lines:
            yield from (json.loads(line) for line in lines if f'"event":"{name}"' in line and line.endswith("\n"))

    def certificates(self) -> set[tuple[int, str]]:
        """Each height and digest that it has reported."""
        return self.heads | {(block["height"], block["digest"]) for block in self.events("block")}

    def log(self) -> str:
        return Path(f"{self}.log").read_text()

    def last_error(self) -> str:
        _, found, text = self.log().rpartition("error: ")
        return text[:600].strip() if found else f"see {self}.log"
