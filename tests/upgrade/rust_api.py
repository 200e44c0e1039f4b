"""Checks the public Rust API against that of each release, using rustdoc's JSON output.

    rust_api.py DOC_DIRECTORY             fails if a released line is missing
    rust_api.py DOC_DIRECTORY --record    stores the additions to the API in the last format

Each line is one fact that a program may rely on: an importable path with its signature, an implemented trait, or the
complete member list of a type that can be constructed or matched exhaustively. An item may be hidden, moved or renamed
while its released path is re-exported. A type in a signature matches the released paths that still lead to it.

The other crates of the workspace are internal. Their items count only where `surehook` re-exports them, which it does
for released paths alone. A new snapshot therefore has only their paths: older snapshots list the released members.
"""

import functools
import itertools
import json
import re
import sys
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

import formats

CRATES = ("surehook", "surehook_outbox", "surehook_webhook")
INTERNAL_CRATES = [f"surehook_{name}" for name in ("alerting", "capture", "core", "git", "receiver", "store", "web")]
# Public, but documented as no part of the API.
UNSUPPORTED = (
    "surehook_outbox::crash",
    "surehook_outbox::internal",
    "surehook_webhook::statement",
    "surehook_webhook::__fragment",
    "surehook_webhook::__placeholder",
    "surehook_webhook::__register",
    "surehook_webhook::__statement",
)
# These types mirror the commands, flags and configuration keys, and grow with them.
GROWING = ("surehook::cli::", "surehook::config::")
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "UnsafeUnpin"}
TYPE_KINDS = ("struct", "enum", "trait", "type_alias", "re-export")
# A program cannot name a type that has no public path, so a snapshot has `_` for it. Format 1 still has the names.
UNNAMEABLE = ("_", "BackupArgs", "DrillArgs", "Hidden", "Spoken", "Working")
# Stands for an entry of `Api.mentions` in a line.
PLACEHOLDER = re.compile(r"\0(\d+)\0")


class Mention(NamedTuple):
    """A type or trait in a signature."""

    written: str
    definition: str | None
    is_self: bool


class Scope(NamedTuple):
    """A crate's document, and the definition that `Self` refers to."""

    document: dict
    owner: str | None = None

    def item(self, item_id):
        return self.document["index"].get(str(item_id))

    def definition(self, item_id):
        """The path at which an item is defined. Unlike its id, it is the same in every crate's document."""
        return "::".join(self.document["paths"].get(str(item_id), {}).get("path", [])) or None


class Api:
    def __init__(self, documents, internal_documents=()):
        self.crates = set(map(crate_name, [*documents, *internal_documents]))
        self.internal_items = {
            (tuple(summary["path"]), summary["kind"]): (Scope(document), item_id)
            for document in internal_documents
            for item_id, summary in document["paths"].items()
            if item_id in document["index"]
        }
        self.foreign_impls = foreign_impls([*documents, *internal_documents])
        self.mentions, self.public_paths, self.lines = [], defaultdict(set), defaultdict(list)
        for document in documents:
            for line in self.describe(Scope(document), document["root"], ""):
                self.lines[line.split()[0]].append(" ".join(line.split()))

    def snapshot(self):
        """The lines to record. A type is named by its path if another public type has the same name."""
        definitions = defaultdict(set)
        for definition, paths in self.public_paths.items():
            for path in paths:
                definitions[last_segment(path)].add(definition)

        def name(placeholder):
            mention = self.mentions[int(placeholder[1])]
            if not self.is_ours(mention) or mention.written == "Self":
                return mention.written
            if not (paths := self.public_paths.get(mention.definition)):
                return "_"
            path = min(paths, key=lambda path: (len(path), path))
            return path if len(definitions[last_segment(path)]) > 1 else last_segment(path)

        return sorted({PLACEHOLDER.sub(name, line) for lines in self.lines.values() for line in lines})

    def checker(self, released):
        """Returns a function that tells whether one of the released lines holds."""
        released_paths = {words[0] for words in map(str.split, released) if words[1] in TYPE_KINDS}
        released_names = set(map(last_segment, released_paths))

        def names(mention):
            public = self.public_paths.get(mention.definition, set())
            kept = public & released_paths
            others = {mention.written, *map(last_segment, public)}
            # Another type of ours may have taken a released name.
            if self.is_ours(mention):
                others -= released_names
                others.update(() if kept else UNNAMEABLE)
            return {*kept, *map(last_segment, kept), *others, *(["Self"] if mention.is_self else [])}

        @functools.cache
        def spellings(path):
            found = set()
            for parts in map(PLACEHOLDER.split, self.lines.get(path, [])):
                choices = [names(self.mentions[int(part)]) if at % 2 else [part] for at, part in enumerate(parts)]
                found.update(map("".join, itertools.product(*choices)))
            return found

        def holds(line):
            path, kind, *rest = line.split()
            if kind == "re-export":
                return path in self.lines
            # An alias may become the type that it stood for.
            is_same_type = kind == "type_alias" and any({path, *rest} <= paths for paths in self.public_paths.values())
            return is_same_type or line in spellings(path)

        return holds

    def is_ours(self, mention):
        return (mention.definition or "").partition("::")[0] in self.crates

    def mention(self, *fields):
        self.mentions.append(Mention(*fields))
        return f"\0{len(self.mentions) - 1}\0"

    def render(self, scope, node):
        """A compact text for a type, a bound or generics that does not depend on rustdoc's item ids."""

        def render(child):
            return self.render(scope, child)

        match node:
            case list():
                return ", ".join(map(render, node))
            # The implied trait in `Self::Name`.
            case {"path": ""}:
                return ""
            case {"path": path, "id": item_id, "args": arguments}:
                definition, arguments = scope.definition(item_id), render(arguments)
                is_self = definition is not None and definition == scope.owner and not arguments
                return self.mention(last_segment(path), definition, is_self) + (f"<{arguments}>" if arguments else "")
            case {"generic": "Self"}:
                return self.mention("Self", scope.owner, True)
            case {"borrowed_ref": {"lifetime": lifetime, "is_mutable": mutable, "type": target}}:
                return f"&{lifetime + ' ' if lifetime else ''}{'mut ' if mutable else ''}{render(target)}"
            case {"tuple": members}:
                return f"({render(members)})"
            case {"slice": element}:
                return f"[{render(element)}]"
            case {"impl_trait": bounds}:
                return f"impl {render(bounds)}"
            case {"kind": {"type": {"is_synthetic": True}}}:
                return ""
            case dict():
                return " ".join(filter(None, (key if value is True else render(value) for key, value in node.items())))
        return "" if node in (None, False, "none", "Rust") else str(node)

    def internal_item(self, scope, item_id):
        """The scope and id of an item in the internal crate that defines it, or None."""
        summary = scope.document["paths"].get(str(item_id), {})
        return self.internal_items.get((tuple(summary.get("path", [])), summary.get("kind")))

    def describe(self, scope, item_id, parent, alias=None):
        item = scope.item(item_id)
        ((kind, inner),) = item["inner"].items()
        path = "::".join(filter(None, [parent, alias or item["name"]]))
        if path in UNSUPPORTED:
            return
        if kind in TYPE_KINDS:
            self.public_paths[scope.definition(item_id)].add(path)
        if kind in ("struct", "enum"):
            scope = scope._replace(owner=scope.definition(item_id))

        def render(node):
            return self.render(scope, node)

        members = []
        match kind:
            case "use" if found := self.internal_item(scope, inner["id"]):
                yield from self.describe(*found, parent, inner["name"])
            case "use" if not scope.item(inner["id"]):
                self.public_paths[scope.definition(inner["id"])].add(f"{parent}::{inner['name']}")
                yield f"{parent}::{inner['name']} re-export"
            case "use" if inner["is_glob"]:
                members = scope.item(inner["id"])["inner"]["module"]["items"]
            case "use":
                yield from self.describe(scope, inner["id"], parent, inner["name"])
            case "module":
                members = inner["items"]
            case "function":
                inputs, output = render([type_ for _, type_ in inner["sig"]["inputs"]]), render(inner["sig"]["output"])
                yield f"{path} {render(inner['header'])} fn {render(inner['generics'])}({inputs}) -> {output or '()'}"
            case "struct" | "enum" | "variant":
                yield f"{path} {kind} {render(inner.get('generics'))}"
                members, complete = shape(inner)
                items = [scope.item(member) for member in members]
                is_open = "non_exhaustive" in item["attrs"] or path.startswith(GROWING)
                if complete and not is_open:
                    yield f"{path} exactly {' '.join(sorted(each['name'] for each in items))}"
                members = members + inner.get("impls", [])
                for other, impl_id in self.foreign_impls.get(scope.owner, []) if kind != "variant" else []:
                    yield from self.describe(other._replace(owner=scope.owner), impl_id, path)
            case "trait":
                members = inner["items"]
                items = [scope.item(member) for member in members]
                required = [each["name"] for each in items if not each["inner"].get("function", {}).get("has_body")]
                bounds = render([inner["generics"], inner["bounds"]])
                yield f"{path} trait {bounds} requires {' '.join(sorted(required))}"
                for implementation in map(scope.item, inner["implementations"]):
                    yield f"{path} implementor {render(implementation['inner']['impl']['for'])}"
            case "impl" if inner["trait"] is None:
                members = inner["items"]
            case "impl":
                is_unstable = last_segment(inner["trait"]["path"]) in UNSTABLE_TRAITS
                if not (inner["blanket_impl"] or inner["is_negative"] or is_unstable):
                    yield f"{path} impl {render(inner['trait'])}"
            case "struct_field":
                yield f"{path} field {render(inner)}"
            case "constant" | "assoc_const" | "assoc_type" | "static" | "type_alias":
                yield f"{path} {kind} {render(inner['type'])}"
            case "macro":
                yield f"{path} macro"
            case _:
                raise NotImplementedError(f"{path} is a {kind}, which this check cannot describe")
        for member in members:
            yield from self.describe(scope, member, path)


def foreign_impls(documents):
    """Maps a type to the implementations of `From<TYPE>` in other crates, which rustdoc does not list with it."""
    found = defaultdict(list)
    for scope in map(Scope, documents):
        for item_id, item in scope.document["index"].items():
            match item["inner"].get("impl"):
                case {"blanket_impl": None, "trait": {"path": "From", "args": {"angle_bracketed": {"args": [source]}}}}:
                    source_id = source["type"].get("resolved_path", {}).get("id")
                    if source_id is not None and not scope.item(source_id):
                        found[scope.definition(source_id)].append((scope, item_id))
    return found


def crate_name(document):
    return document["index"][str(document["root"])]["name"]


def last_segment(path):
    return path.rpartition("::")[2]


def shape(inner):
    """The public fields or variants, and whether there are no others."""
    match inner.get("kind", inner):
        case {"variants": variants, "has_stripped_variants": stripped}:
            return variants, not stripped
        case {"plain": named} | {"struct": named}:
            return named["fields"], not named["has_stripped_fields"]
        case {"tuple": fields}:
            return [field for field in fields if field is not None], None not in fields
    return [], True


def main(directory, option=None):
    def read(crates):
        return [json.loads((Path(directory) / f"{crate}.json").read_text()) for crate in crates]

    if option == "--record":
        number = formats.numbers()[-1]
        added = formats.additions(number, "rust-api.txt", Api(read(CRATES)).snapshot())
        formats.write_lines(number, "rust-api.txt", added)
        return 0
    released = formats.facts("rust-api.txt")
    missing = formats.missing(released, Api(read(CRATES), read(INTERNAL_CRATES)).checker(released))
    for line in missing:
        print(f"removed or changed since {line}")
    print(f"{len(released) - len(missing)} of {len(released)} released API facts hold")
    return 1 if missing else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
