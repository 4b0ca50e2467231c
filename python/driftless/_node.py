"""The node: a `driftless` process that does the networking and the voting, and may outlive its script."""

import contextlib
import os
import subprocess
import time
from pathlib import Path
from typing import Any

from driftless._connection import HAS_UNIX_SOCKETS, Connection
from driftless._errors import DriftlessError, logger
from driftless._program import error_in, flags, program, run

_POLL_SECONDS = 0.1
# A wait is explained after this long, and again when its cause changes.
_PATIENCE_SECONDS = 10.0


class Node:
    """The node of one session in one data folder. It need not be running."""

    is_parent = False
    export_flags: tuple[str, ...] = ()

    def __init__(self, folder: object, session: str) -> None:
        listed = run(*flags({"dir": folder}), "list")
        self.folder = Path(listed["dir"]).absolute()
        self.ids: dict[str, str] = {stored["name"]: stored["session"] for stored in listed["sessions"]}
        self.session = session
        self._process: subprocess.Popen[bytes] | None = None
        self._log = self.folder / "node.log"
        self._shown = self._log.stat().st_size if self._log.exists() else 0
        self._error = ""
        self._explained: tuple[float, object] = (time.monotonic(), None)

    def run(self, command: str, *arguments: str) -> Any:
        """Runs a command about this session."""
        return run(f"--dir={self.folder}", command, *arguments, "--", self.session)

    def status(self) -> dict[str, Any] | None:
        """What `driftless status` says, or None if the session is not running."""
        with contextlib.suppress(DriftlessError):
            status: dict[str, Any] = self.run("status")
            return None if status.get("ended") else status
        return None

    def start(self, arguments: list[str], secret: str = "") -> None:
        """Starts the process. The `secret` goes to its standard input, where other users cannot see it."""
        # Nor can they see its environment, and a proxy's URL may have a password.
        proxies = [word for word in arguments if word.startswith("--proxy=") and word != "--proxy=env"]
        environment = os.environ | ({"DRIFTLESS_PROXY": proxies[-1].partition("=")[2]} if proxies else {})
        environment |= {} if HAS_UNIX_SOCKETS else {"DRIFTLESS_SCRIPTS_OVER_TCP": "1"}
        arguments = ["--proxy=env" if word in proxies else word for word in arguments]
        self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        with self._log.open("ab") as log:
            # In a session of its own, the node survives the script's terminal and gets no Ctrl-C from it.
            self._process = subprocess.Popen(
                [program(), "--json", f"--dir={self.folder}", *arguments],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=log,
                env=environment,
                start_new_session=True,
                creationflags=getattr(subprocess, "CREATE_NEW_PROCESS_GROUP", 0),
            )
        assert self._process.stdin is not None
        with contextlib.suppress(BrokenPipeError), self._process.stdin as stdin:
            stdin.write(secret.encode())

    def connect(self) -> Connection | None:
        """Waits until the session runs, and attaches to it. Returns None if it has ended without an error by then."""
        while True:
            # A process that has handed its session to a running node exits, so the status must be the newer of the two.
            code = None if self._process is None else self._process.poll()
            status = self.status()
            if status is not None and "socket" in status:
                try:
                    return Connection(status, self.folder)
                except EOFError:
                    pass
                except DriftlessError:
                    # A session that has just ended refuses scripts, and its exit code tells whether that is an error.
                    if self.status() is not None:
                        raise
            if self._process is None and status is None:
                raise self.failure()
            if code is not None and (code != 0 or status is None):
                if code != 0:
                    raise self.failure()
                return None
            self.explain_wait()
            time.sleep(_POLL_SECONDS)

    def show_log(self) -> None:
        """Passes the node's new notes and warnings on to the logger. An error is kept for `failure`."""
        with contextlib.suppress(FileNotFoundError), self._log.open("rb") as log:
            log.seek(self._shown)
            for line in log:
                if line.endswith(b"\n"):
                    self._shown += len(line)
                    text = line.decode(errors="replace")
                    if self._error or text.startswith("error: "):
                        self._error += text
                    else:
                        logger.warning("%s", text.rstrip())

    def show_summary(self) -> None:
        """Logs the result of a finished session, this peer's share, and the commands that use the model."""
        # Without a node, `status` prints this to standard error and exits with 1.
        status = [program(), f"--dir={self.folder}", "status", "--", self.session]
        done = subprocess.run(status, stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8", errors="replace")
        if not done.stderr.startswith("error: "):
            logger.warning("%s", (done.stdout + done.stderr).rstrip())

    def note_progress(self) -> None:
        self._explained = (time.monotonic(), None)

    def explain_wait(self) -> None:
        """Says why nothing has happened for some time."""
        self.show_log()
        since, cause = self._explained
        if time.monotonic() - since >= _PATIENCE_SECONDS and (status := self.status()):
            wait = status.get("wait") or {"what": status["state"]}
            self._explained = (time.monotonic(), wait.get("matter", wait["what"]))
            if self._explained[1] != cause:
                logger.warning("%s", "\n  - ".join([f"waiting: {wait['what']}", *wait.get("advice", [])]))

    def explain_stop(self) -> None:
        """Says so if one of the machine's limits has taken the session offline."""
        while (status := self.status()) and status["state"] == "saving a checkpoint":
            time.sleep(_POLL_SECONDS)
        if status and status["state"].startswith("offline"):
            logger.warning("%s", "\n  - ".join([status["wait"]["what"], *status["wait"]["advice"]]))

    def failure(self) -> DriftlessError:
        """The error of a node that has gone away."""
        if self._process is not None:
            self._process.wait()
        self.show_log()
        unknown = f"the node stopped unexpectedly, and its log is {self._log}; run this script again to resume"
        return DriftlessError(error_in(self._error) or unknown)

    def wait_for_end(self) -> None:
        while self.status() is not None:
            self.explain_wait()
            time.sleep(_POLL_SECONDS)

    def abort(self) -> None:
        """Ends a process whose session is still loading."""
        if self._process is not None:
            self._process.terminate()
            self._process.wait()

    def stop(self) -> None:
        """Ends the session on this peer, and waits for that."""
        with contextlib.suppress(DriftlessError):  # It has ended already.
            self.run("stop")
        while self._process is not None and self._process.poll() is None and not self._has_other_sessions():
            time.sleep(_POLL_SECONDS)
        self.show_log()

    def _has_other_sessions(self) -> bool:
        """Whether the process goes on with sessions that other commands have handed to it."""
        others = set(Node(self.folder, self.session).ids.values()) - {self.session}
        return any(Node(self.folder, other).status() for other in others)


class ParentNode(Node):
    """A node that has started this process. It speaks to the user, and decides when its session stops."""

    is_parent = True
    export_flags = ("--unmerged",)

    def explain_wait(self) -> None:
        pass

    def explain_stop(self) -> None:
        pass
