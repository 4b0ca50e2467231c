"""Starts and kills the processes of `driftless-sim`, which sends its commands to standard input.

On Linux a process begins as a copy of this one, which saves it the time and the memory of importing PyTorch.
When standard input closes, all of them are killed and their folder is removed.
"""

import atexit
import contextlib
import faulthandler
import gc
import importlib
import io
import json
import os
import random
import runpy
import secrets
import shutil
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Any, NoReturn
from unittest import mock

import numpy as np
import torch

from driftless._simulation import VARIABLE, compressor, entropy, job, outer_step

VERSION = 1
# How long a hung process gets to print its stack.
_TRACE_SECONDS = 10
# The roles that serve a function instead of running a script.
_FUNCTIONS = {"compressor": compressor.serve, "outer step": outer_step.serve}


def _import_for_optimizers() -> None:
    """Every optimizer imports this module, which takes as long as PyTorch itself."""
    # Any other way of looking for a GPU would make CUDA unusable after a fork.
    with contextlib.suppress(ImportError), mock.patch.dict(os.environ, PYTORCH_NVML_BASED_CUDA_CHECK="1"):
        importlib.import_module("torch._dynamo")


class _Child:
    """A process in a group of its own. In a forked copy, `pid` is 0."""

    def __init__(self, task: dict[str, Any], may_fork: bool) -> None:
        self._code: int | None = None
        self._process = None
        os.environ[VARIABLE] = json.dumps(task)
        with open(task["log"], "ab") as log, open(os.devnull, "rb") as nothing:
            if may_fork and sys.platform == "linux":
                if task["role"] not in _FUNCTIONS:
                    _import_for_optimizers()
                # The garbage collector would otherwise copy all pages.
                gc.freeze()
                self.pid = os.fork()
                # Both do this, since either may run first.
                with contextlib.suppress(OSError):
                    os.setpgid(self.pid, 0)
                if self.pid == 0:
                    for stream, file in enumerate((nothing, log, log)):
                        os.dup2(file.fileno(), stream)
            else:
                words = [sys.executable, "-u", "-m", "driftless._simulation.launcher"]
                self._process = subprocess.Popen(words, stdin=nothing, stdout=log, stderr=log, start_new_session=True)
                self.pid = self._process.pid

    def poll(self) -> int | None:
        """Its exit code, once it has one."""
        if self._code is None:
            if self._process is not None:
                self._code = self._process.poll()
            elif (ended := os.waitpid(self.pid, os.WNOHANG))[0]:
                self._code = os.waitstatus_to_exitcode(ended[1])
            if self._code is not None and sys.platform != "win32":
                self._kill_group()
        return self._code

    def trace(self) -> None:
        """Makes it print its stack and exit."""
        if self.poll() is None and sys.platform != "win32":
            os.kill(self.pid, signal.SIGUSR2)
            self._wait(time.monotonic() + _TRACE_SECONDS)

    def kill(self) -> None:
        if self.poll() is None:
            self._kill_group()
            self._wait(float("inf"))

    def _wait(self, deadline: float) -> None:
        while self.poll() is None and time.monotonic() < deadline:
            time.sleep(0.005)

    def _kill_group(self) -> None:
        if sys.platform == "win32":
            subprocess.run(["taskkill", "/F", "/T", "/PID", str(self.pid)], capture_output=True)
        else:
            with contextlib.suppress(OSError):
                os.killpg(self.pid, signal.SIGKILL)


def _serve(children: dict[str, _Child]) -> None:
    """Returns at the end of the input, and in each forked copy."""
    for request in map(json.loads, sys.stdin.buffer):
        answer: dict[str, object] = {"version": VERSION}
        match request["command"]:
            case "start":
                secret = secrets.token_hex()
                try:
                    children[secret] = _Child({**request["job"], "secret": secret}, request["fork"])
                    if children[secret].pid == 0:
                        return
                    answer["secret"] = secret
                except OSError as error:
                    answer["error"] = str(error)
            case "poll":
                answer["code"] = children[request["secret"]].poll()
            case "trace":
                children[request["secret"]].trace()
            case "kill":
                children.pop(request["secret"]).kill()
        os.write(1, f"\n{json.dumps(answer)}\n".encode())


def _launch(folder: str) -> None:
    """Returns only in a forked copy."""
    launcher, children = os.getpid(), dict[str, _Child]()
    if sys.platform != "win32":
        # A signal to the simulator's group must leave this process alive to clean up.
        os.setsid()
    usual = signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        _serve(children)
    finally:
        if os.getpid() == launcher:
            for child in children.values():
                child.kill()
            shutil.rmtree(folder, ignore_errors=True)
    if os.getpid() == launcher:
        os._exit(0)
    signal.signal(signal.SIGTERM, usual)


def _run_job() -> None:
    task = job()
    faulthandler.enable()
    if sys.platform != "win32":
        faulthandler.register(signal.SIGUSR2, chain=True)
    # As on real machines, each process has random numbers of its own, unless the script seeds them.
    torch.seed = torch.random.seed = lambda: torch.manual_seed(entropy().getrandbits(63)).initial_seed()
    torch.seed()
    random.seed(entropy().getrandbits(64))
    np.random.seed(entropy().getrandbits(32))
    sys.path[:] = [str(Path(task["file"]).resolve().parent), *sys.path[sys.path[0] == os.getcwd() :]]
    sys.argv = [task["file"], *task.get("arguments", [])]
    os.chdir(task["directory"])
    if task["role"] in _FUNCTIONS:
        _FUNCTIONS[task["role"]]()
    else:
        runpy.run_path(task["file"], run_name="__main__")


def _exit_code_of_job() -> int:
    try:
        _run_job()
    except SystemExit as stop:
        if stop.code is None or isinstance(stop.code, int):
            return stop.code or 0
        print(stop.code, file=sys.stderr)
        return 1
    except BaseException as error:
        # The traceback begins with the user's code.
        frames = error.__traceback__
        while frames and frames.tb_frame.f_code.co_filename != job()["file"]:
            frames = frames.tb_next
        sys.excepthook(type(error), error.with_traceback(frames), frames)
        return 1
    return 0


def _exit_copy(code: int) -> NoReturn:
    """Exits as a child of `multiprocessing` does, but also flushes open files. Unloading PyTorch would take long."""
    threading._shutdown()  # type: ignore[attr-defined]
    atexit._run_exitfuncs()
    for file in (one for one in gc.get_objects() if issubclass(type(one), io.IOBase)):
        with contextlib.suppress(Exception):
            file.flush()
    gc.collect()
    os._exit(code)


if __name__ == "__main__":
    if len(sys.argv) > 1:
        _launch(sys.argv[1])
        _exit_copy(_exit_code_of_job())
    _run_job()
