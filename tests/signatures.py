"""Compares the library crates' public signatures with those of a released commit: signatures.py COMMIT.

It reads rustdoc's JSON, and names a type by a public path that both versions have. So items may move between modules
and crates as long as their old paths are re-exported, which tools that compare where items are defined would report.
"""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from builds import released_source
from needs import ROOT, TARGET

Json = dict[str, Any]
# A crate's name, and an item's number in it.
Id = tuple[str, str]
TYPES = ("struct", "enum", "trait", "type_alias")
# These crates promise only what the others re-export, without the methods and fields that they hide.
INTERNAL_CRATES = {"driftless_runtime", "driftless_script"}
# Programs cannot call `Drop`, and stable Rust cannot name the other traits.
INTERNAL = ("Drop", "Freeze", "UnsafeUnpin", "StructuralPartialEq", "TrivialClone")
# Fields of rustdoc's JSON that list members, which are compared one by one, or that are no part of a signature.
IGNORED = {"impls", "implementations", "items", "variants", "kind", "const", "expr", "value", "has_body"}
IGNORED |= {"has_stripped_variants", "discriminant", "is_const"}


def drop_hidden_members(index: Json) -> None:
    """Makes hidden methods and fields look private."""

    def shown(numbers: list[int]) -> list[int]:
        return [number for number in numbers if "doc(hidden)" not in str(index[str(number)]["attrs"])]

    for inner in (item["inner"] for item in index.values()):
        if "impl" in inner and not inner["impl"]["trait"]:
            inner["impl"]["items"] = shown(inner["impl"]["items"])
        if "struct" in inner and "plain" in inner["struct"]["kind"]:
            plain = inner["struct"]["kind"]["plain"]
            plain["has_stripped_fields"] |= shown(plain["fields"]) != plain["fields"]
            plain["fields"] = shown(plain["fields"])


class Api:
    def __init__(self, crates: dict[str, Json]) -> None:
        self.crates = crates
        for name in INTERNAL_CRATES & crates.keys():
            drop_hidden_members(crates[name]["index"])
        self.defined = {
            (entry["kind"], *entry["path"]): (name, number)
            for name, crate in crates.items()
            for number, entry in crate["paths"].items()
            if entry["crate_id"] == 0 and number in crate["index"]
        }
        self.public: dict[str, Id] = {}
        for name, crate in crates.items():
            if name not in INTERNAL_CRATES:
                self.walk((name, str(crate["root"])), name, ())
        self.names: dict[Id, str] = {}

    def item(self, id: Id) -> tuple[str, str, Any]:
        """An item's name, kind and details."""
        item = self.crates[id[0]]["index"][id[1]]
        ((kind, details),) = item["inner"].items()
        return item["name"], kind, details

    def resolve(self, crate: str, number: int) -> Id | None:
        """Finds an item in the crate that defines it, through any plain alias. Other projects' items are not found."""
        id, entry = (crate, str(number)), self.crates[crate]["paths"].get(str(number))
        if entry and entry["crate_id"] != 0:
            id = self.defined.get((entry["kind"], *entry["path"]), (crate, ""))
        if id[1] not in self.crates[id[0]]["index"]:
            return None
        _, kind, details = self.item(id)
        target = details["type"].get("resolved_path") if kind == "type_alias" else None
        return self.resolve(id[0], target["id"]) if target and not target["args"] else id

    def walk(self, module: Id, prefix: str, parents: tuple[Id, ...]) -> None:
        for number in self.item(module)[2].get("items", []) if module not in parents else []:
            name, kind, details = self.item((module[0], str(number)))
            is_use = kind == "use"
            if not (id := self.resolve(module[0], details["id"] if is_use else number)):
                continue
            path, kind = f"{prefix}::{details['name'] if is_use else name}", self.item(id)[1]
            if is_use and details["is_glob"]:
                self.walk(id, prefix, (*parents, module))
            elif kind == "module":
                self.walk(id, path, (*parents, module))
            else:
                self.public[path] = id

    def describe(self, crate: str, value: Any, owner: str) -> Any:
        """A signature without parameter names and rustdoc's numbers."""
        if isinstance(value, list):
            return [self.describe(crate, one, owner) for one in value]
        if not isinstance(value, dict):
            return value
        if value == {"generic": "Self"}:
            return {"resolved_path": [owner, None]}
        if "id" in value and "path" in value:
            defined = "::".join(self.crates[crate]["paths"].get(str(value["id"]), {}).get("path", [value["path"]]))
            id = self.resolve(crate, value["id"])
            # Programs cannot name a type without a public path, so its crate does not matter.
            name = self.names.get(id, defined.partition("::")[2]) if id else defined
            return [name, self.describe(crate, value["args"], owner)]
        if "is_c_variadic" in value:
            value = {"inputs": [kind for _, kind in value["inputs"]], "output": value["output"]}
        return {key: self.describe(crate, one, owner) for key, one in value.items() if key not in IGNORED}

    def is_for_another_type(self, block: Json, id: Id) -> bool:
        """Within a crate, rustdoc lists `impl From<A> for B` under A too. It is compared under B."""
        target = block["for"].get("resolved_path")
        other = self.resolve(id[0], target["id"]) if target else None
        return other != id and other in self.names

    def signatures(self, id: Id, path: str, owner: str) -> Iterator[tuple[str, Any]]:
        """Those of an item, and of its fields, variants, methods and implemented traits."""
        crate, (_, kind, details) = id[0], self.item(id)
        yield path, [kind, self.describe(crate, details, owner)]
        members = [*details.get("variants", []), *details.get("items", [])] if kind in TYPES else []
        if kind == "trait":
            functions = [self.item((crate, str(number))) for number in members]
            yield f"{path} requires", sorted(name for name, _, one in functions if not one.get("has_body", True))
        if kind in ("struct", "variant") and isinstance(details["kind"], dict):
            (fields,) = details["kind"].values()
            members += fields["fields"] if isinstance(fields, dict) else fields
        for number in details.get("impls", []) if kind in TYPES else []:
            block = self.item((crate, str(number)))[2]
            if not block["trait"]:
                members += block["items"]
            elif self.is_for_another_type(block, id):
                continue
            elif not (block["blanket_impl"] or block["is_negative"] or block["trait"]["path"] in INTERNAL):
                yield f"{path} implements {self.describe(crate, block['trait'], owner)}", True
        for member in ((crate, str(number)) for number in members if number is not None):
            name, member_kind, _ = self.item(member)
            yield from self.signatures(member, f"{path}{'.' if member_kind == 'struct_field' else '::'}{name}", owner)


def differences(old: Api, new: Api) -> list[str]:
    found, count = [f"{path} is gone" for path in old.public if path not in new.public], 0
    common = sorted(old.public.keys() & new.public.keys())
    for api in (old, new):
        api.names = {api.public[path]: path for path in common}
    for pair, path in {(old.public[path], new.public[path]): path for path in common}.items():
        before, after = dict(old.signatures(pair[0], path, path)), dict(new.signatures(pair[1], path, path))
        count += len(before)
        changed = (name for name in before if before[name] != after.get(name))
        found += [f"{name}\n  was {before[name]}\n  is {after.get(name, 'gone')}" for name in changed]
    print(f"{count} signatures under {len(old.public)} public paths, {len(found)} differences")
    return found


def document(checkout: Path, target: Path) -> Api:
    # All versions share the compiled dependencies. Cargo would confuse their own crates if they have the same version
    # number, unless the path of the compiler's wrapper differs.
    wrapper = checkout / "target/plain-rustc"
    wrapper.parent.mkdir(exist_ok=True)
    wrapper.write_text('#!/bin/sh\nexec "$@"\n')
    wrapper.chmod(0o755)
    # Only rustdoc gets the variable that allows its JSON, since it would make cargo rebuild the dependencies.
    rustdoc, options = target / "rustdoc-json", "-Z unstable-options --output-format json --document-hidden-items"
    target.mkdir(parents=True, exist_ok=True)
    rustdoc.write_text(f'#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc {options} --cap-lints allow "$@"\n')
    rustdoc.chmod(0o755)
    for stale in target.glob("doc/*.json"):
        stale.unlink()
    # Without its pages in HTML, cargo never takes a crate's documentation for up to date.
    for page in target.glob("doc/*/index.html"):
        page.unlink()
    command = ["cargo", "doc", "--workspace", "--lib", "--no-deps", "--target-dir", str(target)]
    tools = {"RUSTDOC": str(rustdoc), "RUSTC_WORKSPACE_WRAPPER": str(wrapper), "CARGO_INCREMENTAL": "0"}
    subprocess.run(command, cwd=checkout, env=os.environ | tools, check=True)
    files = (file for file in target.glob("doc/*.json") if file.stem != "driftless_tests")
    return Api({file.stem: json.loads(file.read_text()) for file in files})


def released_api(commit: str) -> Api:
    source = released_source(commit)
    api = document(source, TARGET)
    shutil.rmtree(source)
    if not api.public:
        sys.exit("rustdoc described no public item")
    return api


def main() -> None:
    sys.exit("\n".join(differences(released_api(sys.argv[1]), document(ROOT, TARGET))) or 0)


if __name__ == "__main__":
    main()
