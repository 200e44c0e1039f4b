"""Formats tables, and the numbers in them. A number is an integer, or the `PATH:NAME` of a constant."""

from collections.abc import Iterable, Sequence

from source import GIB, KIB, MIB, constant


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    def line(cells: Sequence[str]) -> str:
        assert len(cells) == len(head), f"{cells} does not have the columns {head}"
        return f"| {' | '.join(cells)} |\n"

    return line(head) + "|---" * len(head) + "|\n" + "".join(map(line, rows))


def count(number: int | str, unit: str = "") -> str:
    value = constant(number) if isinstance(number, str) else number
    return f"{value:,} {unit}".rstrip()


def seconds(number: int | str) -> str:
    return count(number, "s")


def size(number: int | str) -> str:
    """Uses the largest unit that divides the size. The lengths of short texts stay in bytes."""
    value = constant(number) if isinstance(number, str) else number
    for unit, name in ((GIB, "GiB"), (MIB, "MiB"), (KIB, "KiB")):
        if value >= 4 * KIB and value % unit == 0:
            return count(value // unit, name)
    return count(value, "bytes")
