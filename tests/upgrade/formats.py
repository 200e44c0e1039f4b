"""The recorded formats: one directory for each release."""

from pathlib import Path

ROOT = Path(__file__).resolve().parent


def directory(number):
    return ROOT / f"format-{number}"


def numbers():
    return sorted(int(path.name.removeprefix("format-")) for path in ROOT.glob("format-*"))


def facts(file_name):
    """Maps each line of that file, in any format, to its format."""
    return {line: number for number in reversed(numbers()) for line in read_lines(number, file_name)}


def additions(number, file_name, lines):
    """The lines that a format stores: those that no earlier format has."""
    return set(lines).difference(*(read_lines(earlier, file_name) for earlier in range(1, number)))


def read_lines(number, file_name):
    return (directory(number) / file_name).read_text().splitlines()


def write_lines(number, file_name, lines):
    (directory(number) / file_name).write_text("".join(f"{line}\n" for line in sorted(lines)))


def missing(released, holds):
    return [f"format {number}: {line}" for line, number in sorted(released.items()) if not holds(line)]
