"""The recorded formats: one directory for each release."""

from pathlib import Path

ROOT = Path(__file__).resolve().parent


def directory(number):
    return ROOT / f"format-{number}"


def numbers():
    return sorted(int(path.name.removeprefix("format-")) for path in ROOT.glob("format-*"))


def facts(file_name):
    """Maps each line of that file, in any format, to the first format that has it."""
    files = {number: (directory(number) / file_name).read_text() for number in reversed(numbers())}
    return {line: number for number, text in files.items() for line in text.splitlines()}


def missing(released, holds):
    return [f"format {number}: {line}" for line, number in sorted(released.items()) if not holds(line)]
