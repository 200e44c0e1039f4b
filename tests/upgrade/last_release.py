"""The snapshot of the last release: last_release.py BINARY COMMIT records it.

names.txt has the names that the release documents, and schema.txt its migrations and the SQL objects that it uses.
"""

import subprocess
import sys
from collections.abc import Iterable

import formats
import interface
import sql_objects
from installation import Installation

DIRECTORY = formats.ROOT / "last-release"
NAMES, SCHEMA, VERSION = "names.txt", "schema.txt", "version.txt"
# What users read, besides the help and the OpenAPI document.
MANUAL = (
    "README.md",
    "crates/*/README.md",
    "docs/guides/*.md",
    "docs/quick-starts/*.md",
    "docs/reference/*.md",
    "docs/runbook.md",
    "examples",
)


def read(file_name: str) -> set[str]:
    return set((DIRECTORY / file_name).read_text().splitlines())


def version() -> str:
    return (DIRECTORY / VERSION).read_text().strip()


def write(file_name: str, lines: Iterable[str]) -> None:
    (DIRECTORY / file_name).write_text("".join(f"{line}\n" for line in sorted(lines)))


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=formats.ROOT.parents[1], text=True)


def manual_pages(commit: str) -> list[str]:
    return [git("show", page) for page in git("grep", "-Il", "", commit, "--", *MANUAL).splitlines()]


def record(binary: str, commit: str) -> None:
    with Installation(binary) as site:
        lines = interface.declared(site)
        schema = sql_objects.migrations(site) | sql_objects.in_use(sql_objects.read_catalog(site))
        number = site.run(site.binary, "--version").split()[1]
    with Installation(binary) as site:
        lines |= interface.observed(site)
    pages = manual_pages(commit)
    write(NAMES, (line for line in lines if interface.is_documented(line, pages)))
    write(SCHEMA, schema)
    write(VERSION, [number])


if __name__ == "__main__":
    record(*sys.argv[1:])
