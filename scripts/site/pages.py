"""Copies the written pages. Each keeps its path in the checkout, so the links between them need no change."""

import os
import re
import shutil
import sys
from functools import partial
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
LINK = re.compile(r"\[(?P<text>[^\[\]]*)\]\((?P<path>[^():#\s]+)(?P<anchor>#[^)]*)?\)")
IMAGES = {".png", ".svg"}


def from_root(path: Path) -> Path:
    return Path(os.path.relpath(path, ROOT))


def fill_entry(summary: str, entry: str, lines: list[str]) -> str:
    """Replaces an entry of the table of contents."""
    if entry not in summary:
        sys.exit(f"docs/SUMMARY.md lacks the entry {entry}")
    return summary.replace(entry, "\n".join(lines))


def read_summary() -> str:
    """The table of contents with all decision records, and with paths that start at the checkout's root."""
    index = "- [Decision records](adr/README.md)"
    entries = [index]
    for record in sorted(DOCS.glob("adr/[0-9]*.md")):
        title = record.read_text().splitlines()[0].removeprefix("# ")
        entries.append(f"  - [{title}](adr/{record.name})")
    summary = fill_entry((DOCS / "SUMMARY.md").read_text(), index, entries)
    return LINK.sub(lambda link: f"[{link['text']}]({from_root(DOCS / link['path'])})", summary)


def copy_pages(summary: str, source: Path, source_url: str | None) -> None:
    """Copies the listed pages and the files that they link to. Fails if a page of the manual is not listed."""
    listed = {Path(link["path"]) for link in LINK.finditer(summary)}
    written = {from_root(page) for page in DOCS.rglob("*.md") if page.name != "SUMMARY.md"}
    if unlisted := written - listed:
        sys.exit(f"add to docs/SUMMARY.md: {', '.join(sorted(map(str, unlisted)))}")

    def resolve(page: Path, link: re.Match[str]) -> str:
        target = from_root(ROOT / page.parent / link["path"])
        if not (ROOT / target).exists():
            sys.exit(f"{page} links to {target}, which does not exist")
        if target in listed:
            return link[0]
        if target.suffix in IMAGES:
            copy(ROOT / target, source / target)
            return link[0]
        if source_url:
            return f"[{link['text']}]({source_url.rstrip('/')}/{target}{link['anchor'] or ''})"
        if (ROOT / target).is_dir():
            return link["text"]
        # With this suffix, a browser shows the file instead of downloading it.
        copy(ROOT / target, source / f"{target}.txt")
        return f"[{link['text']}]({link['path']}.txt)"

    for page in listed:
        # Every second part is a code block.
        parts = (ROOT / page).read_text().split("```")
        parts[::2] = [LINK.sub(partial(resolve, page), prose) for prose in parts[::2]]
        (source / page).parent.mkdir(parents=True, exist_ok=True)
        (source / page).write_text("```".join(parts))


def copy(file: Path, destination: Path) -> None:
    destination.parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(file, destination)
