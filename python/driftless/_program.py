"""Runs commands of the `driftless` program."""

import functools
import importlib.metadata
import json
import shutil
import subprocess
from collections.abc import Mapping
from typing import Any

from driftless._errors import DriftlessError, logger

_REMEDIES = {
    "driftless": "reinstall this package with pip",
    "driftless-sim": "install a release's wheel, or run `cargo install --locked --path simulations` in a checkout",
}


@functools.cache
def program(name: str = "driftless") -> str:
    """The program that was installed with this package, or else the one on the PATH."""
    # The first name is the wheel's, and the second that of an install from source.
    found = (one for ours in ("driftless-train", "driftless") for one in importlib.metadata.distributions(name=ours))
    files = (file for one in found for file in one.files or [])
    installed = (shutil.which(str(file.locate())) for file in files if file.name in (name, f"{name}.exe"))
    path = next(filter(None, installed), None) or shutil.which(name)
    if path is None:
        raise DriftlessError(f"the `{name}` program was not found; {_REMEDIES[name]}")
    return path


def flags(options: Mapping[str, object]) -> list[str]:
    """Converts keyword arguments to flags: `start_with=2` to `--start-with=2`, and `private=True` to `--private`."""
    words = []
    for name, given in options.items():
        flag = "--" + name.replace("_", "-")
        for value in given if isinstance(given, (list, tuple)) else [given]:
            if value is True:
                words.append(flag)
            elif value is not None and value is not False:
                words.append(f"{flag}={value}")
    return words


def warn_of_ignored(command: str, options: Mapping[str, object]) -> None:
    """Warns of each false keyword, which `flags` leaves out, unless leaving out that flag does mean "off"."""
    for name in (name for name, value in options.items() if value is False):
        # `create` turns this one into its opposite.
        if not name.startswith(("no_", "secure_aggregation")) and _is_switch(command, f"no_{name}"):
            logger.warning("%s=False has no effect; to turn that off, pass no_%s=True", name, name)
        elif not _is_switch(command, name):
            logger.warning("%s=False has no effect, because `driftless %s` has no such switch", name, command)


@functools.cache
def _is_switch(command: str, name: str) -> bool:
    """The program reaches `--help` only if it knows the flag before it, and that needs no value."""
    words = [program(), command, *flags({name: True}), "--help"]
    return subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True).returncode == 0


def error_in(stderr: str) -> str | None:
    """The program's error message, without the usage text that may follow it."""
    _, found, message = f"\n{stderr}".partition("\nerror: ")
    return message.split("\n\nUsage:")[0].split("\n\nFor more information")[0].strip() if found else None


def run(*arguments: str) -> Any:
    """Runs a command and returns its JSON result."""
    done = subprocess.run(
        [program(), "--json", *arguments],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        encoding="utf-8",
        errors="replace",
    )
    if done.returncode != 0:
        raise DriftlessError(error_in(done.stderr) or f"the `driftless` program exited with code {done.returncode}")
    return json.loads(done.stdout.splitlines()[-1])
