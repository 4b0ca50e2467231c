"""`python -m driftless`: trains language models with PyTorch, and simulates scripts."""

import argparse
import importlib.util
import json
import os
import subprocess
import sys
from typing import TYPE_CHECKING, Any

from driftless import _opening
from driftless._device import choose_device, describe_accelerator, named_gpu
from driftless._errors import DriftlessError, logger
from driftless._group import Group
from driftless._member import Member
from driftless._program import program

if TYPE_CHECKING:
    from driftless._steps import Settings

# The program does not restart a trainer that exits with this code.
_REFUSAL = 2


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
        help="fine-tune any causal language model of transformers, also a multimodal one",
        description="Create or join a session that fine-tunes a model. All peers need the same model, --lora, "
        "--base-bits and --context, and without --private the same dataset.",
        epilog="Other options of `driftless new` or `driftless join`, such as --private and --up, may follow.",
    )
    session = tune.add_mutually_exclusive_group(required=True)
    session.add_argument("--name", help="create a session with this name, or resume it")
    session.add_argument("--join", metavar="INVITATION", help="join a session")
    tune.add_argument("--from", dest="model", required=True, help="a folder, or a name on the Hugging Face Hub")
    tune.add_argument("--data", nargs="+", required=True, metavar="FILE", help="as for `driftless new`")
    tune.add_argument("--column", help="as for `driftless new`")
    tune.add_argument("--validation", metavar="SIZE|FILE", help="as for `driftless new`")
    tune.add_argument("--lora", type=int, nargs="?", const=16, metavar="RANK", help="train adapters [default: 16]")
    tune.add_argument("--base-bits", type=int, choices=[4, 8], help="with --lora, quantize the frozen matrices")
    tune.add_argument("--adapters", action="store_true", help="with --lora, save the adapter instead of merging it")
    tune.add_argument("--context", type=int, help="the sequence length [default: the model's, at most 2048]")
    tune.add_argument("--learning-rate", type=float, help="[default: 5e-5, or 2e-4 with --lora]")
    tune.add_argument("--epochs", type=int, help="of a new session [default: 3, or 1 of documents]")
    tune.add_argument("--batch", type=int, default=8, help="of a new session [default: 8]")
    tune.add_argument("--out", help="the folder for the result [default: NAME-model or finetuned-model, or -adapter]")
    for one in (join, tune):
        one.add_argument("--dir", help="the data folder")
        one.add_argument("--device", help="a PyTorch device such as cuda:1 [default: the accelerator, or else the CPU]")
        help_text = "fewer if memory is short [default: 4096, or 512 on the CPU]"
        one.add_argument("--tokens-per-pass", type=int, help=help_text)
        precisions = ["float32", "bfloat16", "float16"]
        one.add_argument("--precision", choices=precisions, help="of matrix products [default: the device's fastest]")
        help_text = "use torch.compile [default: with CUDA, if Triton is installed]"
        one.add_argument("--compile", action=argparse.BooleanOptionalAction, help=help_text)
    commands.add_parser("simulate", help="try a script as several peers: `driftless-sim script` with this Python")
    return parser


def _child_parser() -> argparse.ArgumentParser:
    """The commands that the program runs. They are no interface for users."""
    parser = argparse.ArgumentParser(allow_abbrev=False)
    parser.add_argument("command")
    for name in ("dir", "session", "device", "gpu", "dtype", "out", "adapter", "samples", "column", "validation"):
        parser.add_argument(f"--{name}")
    for name in ("lora", "base-bits", "context"):
        parser.add_argument(f"--{name}", type=int)
    parser.add_argument("--from", dest="model")
    parser.add_argument("--data", action="append")
    parser.add_argument("--learning-rate", type=float)
    parser.add_argument("--private", action="store_true")
    parser.set_defaults(tokens_per_pass=None, precision=None, compile=None)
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
    from driftless._memory import Budget
    from driftless._steps import Settings

    device = choose_device(arguments.device, has_built_in_engine=arguments.command == "join")
    # This caps the allocator until the node states its budget.
    Budget(device)
    return Settings(device, arguments.tokens_per_pass, arguments.precision, arguments.compile)


def _join(arguments: argparse.Namespace, others: list[str]) -> None:
    from driftless import _language
    from driftless._memory import OverLimitError

    settings, options = _settings(arguments), {"dir": arguments.dir, "proxy": arguments.proxy, "script": True}
    member = Member(Group(), lambda: _opening.join(arguments.invitation, options, others))
    if not member.has_ended:
        print(f"training {member.description['name']} on {settings.device}; `driftless status` shows the progress")
    try:
        _language.train_to_end(member, settings)
    except OverLimitError as error:
        logger.warning("%s", error)
    print("the session is complete" if member.is_complete else "the session has stopped on this peer")


def _as_child(arguments: argparse.Namespace, _: list[str]) -> None:
    result = None
    if arguments.command == "probe":
        result = describe_accelerator()
    else:
        from driftless import _child

        if arguments.gpu:
            arguments.device = named_gpu(arguments.gpu)
        if arguments.command == "train":
            return _child.train(arguments, _settings(arguments))
        if arguments.command == "merge":
            _child.merge(arguments)
        else:
            result = _child.describe(arguments, _settings(arguments))
    print(json.dumps(result))


def _simulate(words: list[str]) -> int:
    environment = os.environ | {"DRIFTLESS_PYTHON": sys.executable}
    try:
        return subprocess.call([program("driftless-sim"), "script", *words], env=environment)
    except KeyboardInterrupt:
        return 130


def main(words: list[str] | None = None) -> int:
    words = sys.argv[1:] if words is None else words
    try:
        if words[:1] == ["simulate"]:
            return _simulate(words[1:])
        is_child = bool({"probe", "describe", "train", "merge"}.intersection(words[:1]))
        arguments, others = (_child_parser() if is_child else _parser()).parse_known_args(words)
        if not all(importlib.util.find_spec(package) for package in ("peft", "transformers")):
            raise DriftlessError("this needs transformers and PEFT: pip install accelerate peft transformers")
        from driftless._memory import explaining_out_of_memory

        with explaining_out_of_memory():
            {"join": _join, "finetune": _finetune}.get(arguments.command, _as_child)(arguments, others)
    except DriftlessError as error:
        print(f"error: {error}", file=sys.stderr)
        return _REFUSAL if words[:1] == ["train"] else 1
    except KeyboardInterrupt:
        print("stopped; the same command resumes", file=sys.stderr)
    return 0


if __name__ == "__main__":
    sys.exit(main())
