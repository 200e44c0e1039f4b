"""Reads and writes the JSON files of a format. They are compressed; `zcat` shows one."""

import gzip
import json
from pathlib import Path
from typing import Any

import formats

EXPECTED, BEHAVIOR = "expected.json.gz", "behavior.json.gz"


def path(number: int, name: str) -> Path:
    return formats.directory(number) / name


def read(number: int, name: str) -> dict[str, Any]:
    return json.loads(gzip.decompress(path(number, name).read_bytes()))


def write(number: int, name: str, content: dict[str, Any]) -> None:
    """The file has no timestamp, so the same content gives the same bytes."""
    text = json.dumps(content, indent=1) + "\n"
    path(number, name).write_bytes(gzip.compress(text.encode(), mtime=0))
