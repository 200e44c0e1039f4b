"""Decides whether the changelog declares the loss of a documented name.

A line of `interface` is a path of names, such as a command, its flag and a value of that flag. If a build lacks the line, the
lost name is the first one on that path that the build no longer has, so a removed command also covers its flags. If the
build has them all, the last one has changed, for example its type.
"""

import re
from collections.abc import Iterable

import formats

CHANGELOG = formats.ROOT.parents[1] / "CHANGELOG.md"

# The names from the outermost to the innermost. Parts that start with `$` give the context, and are no names.
NamePath = tuple[str, ...]


def declared(changelog: str, release: str) -> list[set[str]]:
    """The words of each name in backticks that the tables of breaking changes since `release` give an upgrade step."""
    newer, heading, _ = changelog.partition(f"\n## {release}\n")
    assert heading, f"the changelog has no section {release}"
    mentions = []
    for table in re.findall(r"^### Breaking changes\n(.*?)(?=^#|\Z)", newer, re.MULTILINE | re.DOTALL):
        for row in re.findall(r"^\|(.*)\|\s*$", table, re.MULTILINE):
            change, _, upgrade_step = re.split(r"(?<!\\)\|", row)
            if upgrade_step.strip():
                mentions += re.findall(r"`([^`]+)`", change)
    return [set(re.findall(r"[\w/{}*-]+", re.sub(r"{\w+}", "{}", mention))) - {"surehook"} for mention in mentions]


def undeclared(missing: Iterable[str], current: Iterable[str], mentions: list[set[str]]) -> list[str]:
    """Describes each lost name that no mention declares, with one of its lines."""
    remaining = {path[:length] for path in map(path_of, current) for length in range(1, len(path) + 1)}
    found: dict[str, str] = {}
    for line in sorted(missing):
        path = path_of(line)
        name = lost_name(path, remaining)
        if not any(declares(mention, name, path) for mention in mentions):
            found.setdefault(name, line)
    return [f"`{name}` is removed or changed, and has no upgrade step: {line}" for name, line in found.items()]


def lost_name(path: NamePath, remaining: set[NamePath]) -> str:
    length = next((length for length in range(2, len(path)) if path[:length] not in remaining), len(path))
    return next(part for part in reversed(path[:length]) if not part.startswith("$"))


def declares(mention: set[str], name: str, path: NamePath) -> bool:
    """`repo import --force` does not declare the flag of another command, nor `--mode fast` the whole flag.

    A word in capitals is a placeholder.
    """
    words_of_path = " ".join(path).split()
    return set(name.split()) <= mention and all(word in words_of_path or word.isupper() for word in mention)


def path_of(line: str) -> NamePath:
    # The name of a field can contain spaces.
    if field := re.fullmatch(r"(json|webhook) (.*?) (\$.*) \w+", line):
        return (f"${field[1]}", *field[2].split(), *members(field[3]))
    match line.split():
        case ["cli", *commands, last]:
            return ("$cli", *commands, *filter(None, last.split("=")))
        case ["env", *_, variable]:
            return ("$env", variable)
        case ["config", key, _]:
            return ("$config", *members(key))
        case ["webhook", endpoint, "header", name]:
            return ("$webhook", endpoint, "$header", name)
        case ["metric", name, "label", label]:
            return ("$metric", name, label)
        case ["metric", name, _] | ["route", _, name, _]:
            return (f"${line.split()[0]}", name)
        case ["sql", "function" | "column", name, *_]:
            return ("$sql", *members(name.partition("(")[0]))
        case ["api", method, route, *fact] if method.isupper():
            return ("$api", route, method, *api_path(fact))
        case ["api", _, *fact]:
            return ("$api", "error", *api_path(fact))
    raise ValueError(f"unknown kind of line: {line}")


def api_path(fact: list[str]) -> NamePath:
    match fact:
        case [*subject, "value", value]:
            return (*api_path([*subject, "string"]), value)
        case ["response", status, value, *_] if value.startswith("$"):
            return (f"$response {status}", *members(value))
        case ["request", value, *_] if value.startswith("$"):
            return ("$request", *members(value))
        case [value, *_] if value.startswith("$"):
            return members(value)
        case [parameter, *_] if parameter.startswith(("query:", "header:")):
            return ("$parameter", parameter.partition(":")[2])
    return ()


def members(value: str) -> NamePath:
    return tuple(value.replace("[]", "").split("."))
