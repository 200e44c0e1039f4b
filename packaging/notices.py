"""Prints the license notices of the crates that the surehook binary is built from, as Markdown."""

import json
import re
import subprocess
from collections import defaultdict
from pathlib import Path
from typing import Any

NOTICE_NAME = re.compile(r"licen[cs]e|copying|copyright|notice", re.IGNORECASE)


def cargo(*arguments: str) -> str:
    return subprocess.check_output(["cargo", *arguments, "--locked"], cwd=Path(__file__).parent, encoding="utf-8")


def dependencies() -> list[dict[str, Any]]:
    """The metadata of each third-party crate, except those that only tests or build scripts use."""
    tree = cargo("tree", "--package=surehook", "--edges=normal", "--prefix=none")
    used = {tuple(line.split()[:2]) for line in tree.splitlines()}
    crates = json.loads(cargo("metadata", "--format-version=1", "--filter-platform=host-tuple"))["packages"]
    return [crate for crate in crates if crate["source"] and (crate["name"], f"v{crate['version']}") in used]


def notices(crate: dict[str, Any]) -> set[str]:
    """Searches subdirectories too, because vendored code keeps its license there."""
    paths = Path(crate["manifest_path"]).parent.rglob("*")
    files = [path for path in paths if NOTICE_NAME.match(path.name) and path.suffix != ".rs" and path.is_file()]
    texts = {path.read_text(encoding="utf-8", errors="replace").strip() for path in files}
    return texts or {f"Licensed under {crate['license']}. The crate includes no license file."}


def main() -> None:
    crates_by_notice: dict[str, list[str]] = defaultdict(list)
    print("# Third-party licenses\n\n| Crate | License | Source |\n|---|---|---|")
    for crate in dependencies():
        name = f"{crate['name']} {crate['version']}"
        print(f"| {name} | {crate['license']} | {crate['repository'] or ''} |")
        for text in sorted(notices(crate)):
            crates_by_notice[text].append(name)
    for text, names in crates_by_notice.items():
        print(f"\n---\n\nApplies to {', '.join(names)}:\n\n````text\n{text}\n````")


if __name__ == "__main__":
    main()
