"""Generates schema.sql by applying the migrations to a temporary PostgreSQL server. Needs no Rust build."""

import argparse
import difflib
import os
import sys

from postgres import Database, Server, run, temporary_server
from render import render
from sources import ROOT, read_components

COMMAND = "python3 scripts/schema"
SCHEMA = ROOT / "schema.sql"


def require_equal(old: str, new: str, source: str, message: str) -> None:
    if old != new:
        sys.stderr.writelines(difflib.unified_diff(old.splitlines(True), new.splitlines(True), SCHEMA.name, source))
        sys.exit(message)


def load(database: Database, schema: str) -> None:
    """Repeats until nothing changes: schema.sql is ordered for reading, so it has forward references."""
    previous = None
    while (current := database.dump()) != previous:
        # A function can read surehook_migrations, which schema.sql does not show.
        database.execute("SET check_function_bodies = off;\n" + schema, stop_on_error=False)
        previous = current


def compare_with_binary(server: Server, schema: str, binary: str) -> None:
    """Uses pg_dump as an independent check that schema.sql has everything that the binary installs."""
    installed, described = server.create_database("installed"), server.create_database("described")
    for arguments in ([], ["--receiver"]):
        installed.execute(run([binary, "migrate", "--print", *arguments]))
    load(described, schema)
    require_equal(
        described.dump(),
        installed.dump(),
        binary,
        f"schema.sql differs from the schema that {binary} installs. Rebuild the binary. "
        "If the difference remains, add the missing kind of object to scripts/schema/catalog.sql.",
    )


def main() -> None:
    parser = argparse.ArgumentParser(prog=COMMAND, description=__doc__)
    parser.add_argument(
        "--check",
        action="store_true",
        help="write nothing; fail if schema.sql differs from the migrations, or from SUREHOOK_BINARY if that is set",
    )
    arguments = parser.parse_args()
    components = read_components()
    with temporary_server() as server:
        schema = render(server.create_database("migrated"), components)
        if not arguments.check:
            SCHEMA.write_text(schema, "utf-8")
            print(f"Wrote {SCHEMA}.")
            return
        stored = SCHEMA.read_text("utf-8") if SCHEMA.exists() else ""
        require_equal(stored, schema, "migrations", f"schema.sql is out of date. Regenerate it with: {COMMAND}")
        if binary := os.environ.get("SUREHOOK_BINARY"):
            compare_with_binary(server, schema, binary)
        print("schema.sql is up to date.")


if __name__ == "__main__":
    main()
