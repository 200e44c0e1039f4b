"""Checks the public Rust API against the release's, using rustdoc's JSON output.

    rust_api.py DOC_DIRECTORY             fails if a released line is missing
    rust_api.py DOC_DIRECTORY --print     prints the API, to record a snapshot

Each line is one fact that a program may rely on: an importable path with its signature, an implemented trait, or the
complete member list of a type that can be constructed or matched exhaustively. Types are compared by name, so an item
may move if its released path is re-exported.
"""

import json
import sys
from pathlib import Path

CRATES = ("surehook", "surehook_outbox", "surehook_webhook")
SNAPSHOT = Path(__file__).resolve().parent / "format-1/rust-api.txt"
# These types mirror the commands, flags and configuration keys, and grow with them.
GROWING = ("surehook::cli::", "surehook::config::")
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "UnsafeUnpin"}


def render(node):
    """A compact text for a type, a bound or generics that does not depend on rustdoc's item ids."""
    match node:
        case list():
            return ", ".join(map(render, node))
        case {"path": path, "args": arguments}:
            return path.rpartition("::")[2] + (f"<{render(arguments)}>" if render(arguments) else "")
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


def describe(index, item_id, parent, alias=None):
    item = index[str(item_id)]
    ((kind, inner),) = item["inner"].items()
    path = "::".join(filter(None, [parent, alias or item["name"]]))
    members = []
    match kind:
        case "use" if str(inner["id"]) not in index:
            yield f"{parent}::{inner['name']} re-export"
        case "use" if inner["is_glob"]:
            members = index[str(inner["id"])]["inner"]["module"]["items"]
        case "use":
            yield from describe(index, inner["id"], parent, inner["name"])
        case "module":
            members = inner["items"]
        case "function":
            inputs, output = render([type_ for _, type_ in inner["sig"]["inputs"]]), render(inner["sig"]["output"])
            yield f"{path} {render(inner['header'])} fn {render(inner['generics'])}({inputs}) -> {output or '()'}"
        case "struct" | "enum" | "variant":
            yield f"{path} {kind} {render(inner.get('generics'))}"
            members, complete = shape(inner)
            if complete and "non_exhaustive" not in item["attrs"] and not path.startswith(GROWING):
                yield f"{path} exactly {' '.join(sorted(index[str(member)]['name'] for member in members))}"
            members = members + inner.get("impls", [])
        case "trait":
            members = inner["items"]
            items = [index[str(member)] for member in members]
            required = sorted(each["name"] for each in items if not each["inner"].get("function", {}).get("has_body"))
            yield f"{path} trait {render([inner['generics'], inner['bounds']])} requires {' '.join(required)}"
            for implementation in inner["implementations"]:
                yield f"{path} implementor {render(index[str(implementation)]['inner']['impl']['for'])}"
        case "impl" if inner["trait"] is None:
            members = inner["items"]
        case "impl":
            if not (inner["blanket_impl"] or inner["is_negative"] or render(inner["trait"]) in UNSTABLE_TRAITS):
                yield f"{path} impl {render(inner['trait'])}"
        case "struct_field":
            yield f"{path} field {render(inner)}"
        case "constant" | "assoc_const" | "assoc_type" | "static" | "type_alias":
            yield f"{path} {kind} {render(inner['type'])}"
        case _:
            raise NotImplementedError(f"{path} is a {kind}, which this check cannot describe")
    for member in members:
        yield from describe(index, member, path)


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
    current = set()
    for crate in CRATES:
        document = json.loads((Path(directory) / f"{crate}.json").read_text())
        current.update(" ".join(line.split()) for line in describe(document["index"], document["root"], ""))
    if option == "--print":
        print(*sorted(current), sep="\n")
        return 0
    released = SNAPSHOT.read_text().splitlines()
    missing = [line for line in released if line not in current]
    for line in missing:
        print(f"removed or changed: {line}")
    print(f"{len(released) - len(missing)} of {len(released)} released API facts hold")
    return 1 if missing else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
