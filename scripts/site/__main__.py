"""Collects the written and the generated pages, and runs mdBook on them. Start it with scripts/site/build."""

import argparse
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import commands
import http_api
import pages

HERE = Path(__file__).parent


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/site/build", description="Builds the manual in target/site.")
    for name in ("--binary", "--redoc", "--output"):
        parser.add_argument(name, type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--source-url", help="link to source files below this URL, instead of copying them")
    parser.add_argument("--base-path", default="/", help="the path at which the site is published (default: /)")
    return parser.parse_args()


def main() -> None:
    arguments = parse_arguments()
    binary = arguments.binary.absolute()
    with tempfile.TemporaryDirectory() as book:
        source = Path(book) / "src"
        summary = pages.read_summary()
        pages.copy_pages(summary, source, arguments.source_url)
        summary = pages.fill_entry(summary, "- [All commands]()", commands.write_pages(binary, source))
        summary = pages.fill_entry(
            summary, "- [All API routes]()", http_api.write_pages(binary, arguments.redoc, source)
        )
        (source / "SUMMARY.md").write_text(summary)
        for name in ("book.toml", "site.css"):
            shutil.copy(HERE / name, book)
        settings = {"MDBOOK_OUTPUT__HTML__SITE_URL": arguments.base_path}
        subprocess.run(["mdbook", "build", book, "--dest-dir", arguments.output], env=os.environ | settings, check=True)


if __name__ == "__main__":
    main()
