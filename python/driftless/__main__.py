"""`python -m driftless join INVITATION`: trains a session of `driftless new` with PyTorch."""

import argparse
import importlib.util
import sys

import torch

from driftless import _opening
from driftless._errors import DriftlessError
from driftless._group import Group
from driftless._member import Member


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m driftless", allow_abbrev=False)
    join = parser.add_subparsers(dest="command", required=True).add_parser(
        "join",
        allow_abbrev=False,
        help="train a language model session with PyTorch",
        description="Join a language model session that `driftless new` created, and train it with transformers.",
        epilog="The other options of `driftless join`, such as --up and --data, may follow the invitation.",
    )
    join.add_argument("invitation", help="the invitation, or a file that contains it")
    join.add_argument("--dir", help="the data folder")
    join.add_argument("--proxy", help="as for `driftless join`; `env` takes the URL from DRIFTLESS_PROXY")
    join.add_argument("--device", help="a PyTorch device such as cuda:1 [default: the accelerator, or else the CPU]")
    join.add_argument("--tokens-per-pass", type=int, default=4096, help="fewer need less memory [default: 4096]")
    return parser


def _device(name: str | None) -> torch.device:
    try:
        device = torch.device(name or torch.accelerator.current_accelerator(check_available=True) or "cpu")
        torch.zeros(1, device=device)
    except (AssertionError, RuntimeError) as error:
        raise DriftlessError(f"PyTorch cannot use --device {name}: {error}") from error
    return device


def _join(arguments: argparse.Namespace, others: list[str]) -> None:
    if not all(importlib.util.find_spec(package) for package in ("peft", "transformers")):
        raise DriftlessError("this needs transformers and PEFT: pip install 'driftless[transformers]'")
    from driftless import _language

    device, options = _device(arguments.device), {"dir": arguments.dir, "proxy": arguments.proxy, "script": True}
    member = Member(Group(), lambda: _opening.join(arguments.invitation, options, others))
    try:
        if not member.has_ended:
            print(f"training {member.description['name']} on {device}; `driftless status` shows the progress")
            _language.train(member, device, arguments.tokens_per_pass)
    except BaseException as error:
        member.close(error)
        raise
    member.close()
    print("the session is complete" if member.is_complete else "the session has stopped on this peer")


def main(words: list[str] | None = None) -> int:
    try:
        _join(*_parser().parse_known_args(words))
    except DriftlessError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("stopped; the same command resumes", file=sys.stderr)
    return 0


if __name__ == "__main__":
    sys.exit(main())
