"""`python -m driftless`: trains language models with PyTorch."""

import argparse
import importlib.util
import sys
from typing import TYPE_CHECKING, Any

import torch

from driftless import _opening
from driftless._errors import DriftlessError
from driftless._group import Group
from driftless._member import Member

if TYPE_CHECKING:
    from driftless._steps import Settings


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m driftless", allow_abbrev=False)
    commands = parser.add_subparsers(dest="command", required=True)
    join = commands.add_parser(
        "join",
        allow_abbrev=False,
        help="train a language model session with PyTorch",
        description="Join a language model session that `driftless new` created, and train it with transformers.",
        epilog="The other options of `driftless join`, such as --up and --data, may follow the invitation.",
    )
    join.add_argument("invitation", help="the invitation, or a file that contains it")
    join.add_argument("--proxy", help="as for `driftless join`; `env` takes the URL from DRIFTLESS_PROXY")
    tune = commands.add_parser(
        "finetune",
        allow_abbrev=False,
        help="fine-tune any causal language model of transformers",
        description="Create or join a session that fine-tunes a model. All peers need the same model, --lora and "
        "--context, and without --private the same dataset.",
        epilog="Other options of `driftless new` or `driftless join`, such as --private and --up, may follow.",
    )
    session = tune.add_mutually_exclusive_group(required=True)
    session.add_argument("--name", help="create a session with this name, or resume it")
    session.add_argument("--join", metavar="INVITATION", help="join a session")
    tune.add_argument("--from", dest="model", required=True, help="a folder, or a name on the Hugging Face Hub")
    tune.add_argument("--data", nargs="+", required=True, metavar="FILE", help="as for `driftless new`")
    tune.add_argument("--column", help="as for `driftless new`")
    tune.add_argument("--lora", type=int, nargs="?", const=16, metavar="RANK", help="train adapters [default: 16]")
    tune.add_argument("--context", type=int, help="the sequence length [default: the model's, at most 2048]")
    tune.add_argument("--learning-rate", type=float, help="[default: 5e-5, or 2e-4 with --lora]")
    tune.add_argument("--epochs", type=int, help="of a new session [default: 3, or 1 of documents]")
    tune.add_argument("--batch", type=int, default=8, help="of a new session [default: 8]")
    tune.add_argument("--out", help="the folder for the trained model [default: NAME-model or finetuned-model]")
    for one in (join, tune):
        one.add_argument("--dir", help="the data folder")
        one.add_argument("--device", help="a PyTorch device such as cuda:1 [default: the accelerator, or else the CPU]")
        one.add_argument("--tokens-per-pass", type=int, default=4096, help="halved until a pass fits [default: 4096]")
        precisions = ["float32", "bfloat16", "float16"]
        one.add_argument("--precision", choices=precisions, help="of matrix products [default: the device's fastest]")
        help_text = "use torch.compile [default: with CUDA, if Triton is installed]"
        one.add_argument("--compile", action=argparse.BooleanOptionalAction, help=help_text)
    return parser


def _keywords(words: list[str]) -> dict[str, Any]:
    """Converts flags to the keywords of `create` and `join`."""
    given: dict[str, list[str]] = {}
    values = None
    for word in words:
        if word.startswith("--"):
            name, has_value, value = word[2:].partition("=")
            values = given.setdefault(name.replace("-", "_"), [])
            values.extend([value] if has_value else [])
        elif values is None:
            raise DriftlessError(f"unexpected argument {word!r}")
        else:
            values.append(word)
    return {name: values[0] if len(values) == 1 else values or True for name, values in given.items()}


def _finetune(arguments: argparse.Namespace, others: list[str]) -> None:
    from driftless import _finetune

    _finetune.run(arguments, _settings(arguments), _keywords(others))


def _settings(arguments: argparse.Namespace) -> "Settings":
    from driftless._steps import Settings

    return Settings(_device(arguments.device), arguments.tokens_per_pass, arguments.precision, arguments.compile)


def _device(name: str | None) -> torch.device:
    try:
        device = torch.device(name or torch.accelerator.current_accelerator(check_available=True) or "cpu")
        torch.zeros(1, device=device)
    except (AssertionError, RuntimeError) as error:
        raise DriftlessError(f"PyTorch cannot use --device {name}: {error}") from error
    return device


def _join(arguments: argparse.Namespace, others: list[str]) -> None:
    from driftless import _language

    settings, options = _settings(arguments), {"dir": arguments.dir, "proxy": arguments.proxy, "script": True}
    member = Member(Group(), lambda: _opening.join(arguments.invitation, options, others))
    try:
        if not member.has_ended:
            print(f"training {member.description['name']} on {settings.device}; `driftless status` shows the progress")
            _language.train(member, settings)
    except BaseException as error:
        member.close(error)
        raise
    member.close()
    print("the session is complete" if member.is_complete else "the session has stopped on this peer")


def main(words: list[str] | None = None) -> int:
    try:
        arguments, others = _parser().parse_known_args(words)
        if not all(importlib.util.find_spec(package) for package in ("peft", "transformers")):
            raise DriftlessError("this needs transformers and PEFT: pip install accelerate peft transformers")
        (_join if arguments.command == "join" else _finetune)(arguments, others)
    except DriftlessError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("stopped; the same command resumes", file=sys.stderr)
    return 0


if __name__ == "__main__":
    sys.exit(main())
