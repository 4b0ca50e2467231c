"""The files that belong to a model beside its weights: its tokenizer, processor, chat templates and licence.

A model's folder may hold anything, and its result may be published, so only files with well-known names are taken.
`compute/src/huggingface/companions/copies.rs` has the same rule.
"""

import json
import shutil
from pathlib import Path
from typing import Any

from driftless._errors import DriftlessError, logger

_TERMS = ("LICENSE", "LICENCE", "LICENSE-MODEL", "MODEL_LICENSE", "NOTICE", "USE_POLICY", "USAGE_POLICY")
LICENCES = [stem + extension for stem in _TERMS for extension in ("", ".txt", ".md")]
OF_PROCESSOR = [f"{one}_config.json" for one in ("processor", "preprocessor", "video_preprocessor", "audio_tokenizer")]
OF_TOKENIZER = [
    *("tokenizer.json", "tokenizer_config.json", "special_tokens_map.json", "added_tokens.json", "tekken.json"),
    *("tokenizer.model", "tokenizer.model.v[0-9]", "spiece.model", "sentencepiece.bpe.model"),
    *("vocab.json", "vocab.txt", "merges.txt", "SYSTEM_PROMPT.txt"),
    *("chat_template.jinja", "chat_template.json", "additional_chat_templates/*.jinja"),
]
# Fields in which transformers notes where it has found a file.
_PATHS = ("_name_or_path", "name_or_path", "tokenizer_file", "special_tokens_map_file", "vocab_file", "merges_file")


def copy(source: Path, target: Path, patterns: list[str]) -> None:
    """Copies the contents of the matching files, unless they are links to other files, which may be private."""
    for path in {one for pattern in patterns for one in source.glob(pattern) if one.is_file()}:
        # The Hub's cache consists of links into `blobs`.
        if path.resolve().name != path.name and path.is_symlink() and "blobs" not in path.resolve().parts:
            logger.warning("warning: %s is not copied, because it is a link to a file with another name", path)
            continue
        copied = target / path.relative_to(source)
        copied.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, copied)


def read(path: Path) -> dict[str, Any]:
    try:
        return dict(json.loads(path.read_bytes()))
    except (TypeError, ValueError) as error:
        raise DriftlessError(f"the model's {path.name} is not a JSON object ({error}); repair or remove it") from error


def write(path: Path, fields: dict[str, Any]) -> None:
    path.write_text(json.dumps(fields, indent=2, ensure_ascii=False) + "\n", encoding="utf-8")


def remove_local_paths(folder: Path) -> None:
    def cleaned(value: Any) -> Any:
        is_object = isinstance(value, dict)
        return {key: cleaned(one) for key, one in value.items() if key not in _PATHS} if is_object else value

    for path in folder.glob("*config.json"):
        if (fields := read(path)) != cleaned(fields):
            write(path, cleaned(fields))
