"""The recorded formats: one directory for each release."""

from pathlib import Path

ROOT = Path(__file__).resolve().parent
# The settings of every installation that the gate runs.
CONFIG = ROOT / "surehook.toml"


def directory(number):
    return ROOT / f"format-{number}"


def numbers():
    return sorted(int(path.name.removeprefix("format-")) for path in ROOT.glob("format-*"))
