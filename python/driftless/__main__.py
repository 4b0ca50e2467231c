"""`python -m driftless`: simulates scripts. The `driftless` program runs its other commands."""

import argparse
import importlib.util
import json
import os
import subprocess
import sys
from typing import Any

from driftless._device import describe_accelerator
from driftless._errors import DriftlessError
from driftless._program import program

# The program does not restart a trainer that exits with this code.
_REFUSAL = 2
_USAGE = """usage: python -m driftless simulate ARGUMENTS

Tries a script as several peers: `driftless-sim script` with this Python.
To train a language model with PyTorch, use `driftless new` and `driftless join`."""


def _child_parser() -> argparse.ArgumentParser:
    """The commands that the program runs. They are no interface for users."""
    parser = argparse.ArgumentParser(allow_abbrev=False)
    parser.add_argument("command")
    for name in ("dir", "session", "device", "gpu", "dtype", "out", "trained", "samples", "column", "validation"):
        parser.add_argument(f"--{name}")
    for name in ("lora", "base-bits", "context", "tokens-per-pass"):
        parser.add_argument(f"--{name}", type=int)
    parser.add_argument("--from", dest="model")
    parser.add_argument("--data", action="append")
    parser.add_argument("--learning-rate", type=float)
    parser.add_argument("--precision")
    parser.add_argument("--compile", action=argparse.BooleanOptionalAction)
    parser.add_argument("--private", action="store_true")
    parser.add_argument("--trust-remote-code", action="store_true")
    return parser


def _as_child(arguments: argparse.Namespace) -> Any:
    if not all(importlib.util.find_spec(package) for package in ("peft", "transformers")):
        raise DriftlessError("this needs transformers and PEFT: pip install accelerate peft transformers")
    if arguments.command == "probe":
        return describe_accelerator()
    from driftless import _child
    from driftless._memory import explaining_out_of_memory

    with explaining_out_of_memory():
        return getattr(_child, arguments.command)(arguments)


def _simulate(words: list[str]) -> int:
    environment = os.environ | {"DRIFTLESS_PYTHON": sys.executable}
    try:
        return subprocess.call([program("driftless-sim"), "script", *words], env=environment)
    except KeyboardInterrupt:
        return 130


def main(words: list[str] | None = None) -> int:
    words = sys.argv[1:] if words is None else words
    command = words[0] if words else ""
    try:
        if command == "simulate":
            return _simulate(words[1:])
        if command not in ("probe", "describe", "train", "merge"):
            print(_USAGE)
            return 0 if command in ("-h", "--help") else 2
        result = _as_child(_child_parser().parse_args(words))
    except DriftlessError as error:
        print(f"error: {error}", file=sys.stderr)
        return _REFUSAL if command == "train" else 1
    if command != "train":
        print(json.dumps(result))
    return 0


if __name__ == "__main__":
    sys.exit(main())
