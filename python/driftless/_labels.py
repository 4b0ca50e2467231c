"""Compares what the peers' class numbers and tokens mean. Only hashes of whole lists leave a peer."""

import hashlib
import json
import re
import time
from typing import Any

from torch import nn
from torch.utils.data import ConcatDataset, Subset

from driftless._errors import DriftlessError, logger
from driftless._node import Node
from driftless._opening import script_folder, store

# The creator's script knows its dataset only when its loop begins.
_PENDING = {"pending": True}
_WAITING_SECONDS, _POLL_SECONDS = 300, 0.2
_REMEDIES = {
    "classes": "Give every site the same list, in the same order. An ImageFolder numbers only the folders that it has",
    "label2id": "Give every site's model the same label2id",
    "vocabulary": "Give every site the same tokenizer",
}


def _classes(dataset: Any) -> list[Any]:
    if isinstance(dataset, Subset):
        return _classes(dataset.dataset)
    if isinstance(dataset, ConcatDataset):
        return _classes(dataset.datasets[0])
    if isinstance(numbers := getattr(dataset, "class_to_idx", None), dict):
        return _numbered(numbers)
    names = getattr(dataset, "classes", None)
    if isinstance(features := getattr(dataset, "features", None), dict):
        # A ClassLabel of Hugging Face, or a list of them.
        lists = (getattr(getattr(one, "feature", one), "names", None) for one in features.values())
        names = next(filter(None, lists), names)
    names = names.tolist() if hasattr(names, "tolist") else names  # type: ignore[union-attr]
    # Some datasets keep the class of each row under this name.
    is_list = isinstance(names, list | tuple) and len(set(map(str, names))) == len(names)
    return _numbered({name: number for number, name in enumerate(names or ())}) if is_list else []


def _numbered(numbers: dict[Any, Any]) -> list[Any]:
    return sorted((str(number), str(name)) for name, number in numbers.items())


def labels_of(model: nn.Module, dataset: Any, tokenizer: Any, has_own_head: bool) -> dict[str, list[Any]]:
    """The lists that these expose, by their kind."""
    tokenizer = getattr(tokenizer, "tokenizer", tokenizer)
    found = {"vocabulary": _numbered(tokenizer.get_vocab()) if hasattr(tokenizer, "get_vocab") else []}
    if not has_own_head:
        configs = (getattr(getattr(one, "config", None), "label2id", None) for one in model.modules())
        numbers: dict[Any, Any] = next(filter(None, configs), {})
        is_default = all(re.fullmatch(r"LABEL_\d+", str(name)) for name in numbers)
        found |= {"classes": _classes(dataset), "label2id": [] if is_default else _numbered(numbers)}
    return {kind: names for kind, names in found.items() if names}


def announce(node: Node) -> None:
    """Lets sites that join wait for the creator's lists."""
    store(script_folder(node) / "labels.json", _PENDING)


def compare(node: Node, description: dict[str, Any], labels: dict[str, list[Any]], is_creator: bool) -> None:
    """The creator's first lists are the session's. The node serves them from this file."""
    path = script_folder(node) / "labels.json"
    own = {
        kind: hashlib.sha256(json.dumps([description["session"], names]).encode()).hexdigest()
        for kind, names in labels.items()
    }
    theirs = json.loads(path.read_text()) if path.exists() else _PENDING
    if theirs == _PENDING:
        theirs = own if is_creator else _ask(node, waits=description["samples"] is None) if own else None
        if theirs is None:
            return
        store(path, theirs)
    for kind in (kind for kind in own if theirs.get(kind, own[kind]) != own[kind]):
        raise DriftlessError(
            f"the {len(labels[kind])} entries of this script's {kind} are not the session's, so the same number would "
            f"mean different things. {_REMEDIES[kind]}. If only the spelling differs, pass check_labels=False"
        )


def _ask(node: Node, waits: bool) -> dict[str, str] | None:
    deadline = time.monotonic() + _WAITING_SECONDS * waits
    while (theirs := node.run("__labels")["labels"]) == _PENDING and time.monotonic() < deadline:
        time.sleep(_POLL_SECONDS)
    if theirs == _PENDING and waits:
        logger.warning("the creator's script has not begun to train, so this site's labels were not compared")
    return theirs if isinstance(theirs, dict) and theirs != _PENDING else None
