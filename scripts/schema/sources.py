"""Reads the migrations, in application order, from their lists in the Rust sources."""

import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
FUNCTION_SETTINGS = ROOT / "crates/surehook-outbox/src/store/installation/migrate/functions.sql"
MIGRATION_LIST = re.compile(r"const (\w+): &\[Migration\] =\s*migrations!\[(.*?)\];", re.DOTALL)
# The migrations up to release 0.5.0 have dates in their names. The numbers of later ones continue from this count.
DATED_MIGRATIONS = 115


def read_components() -> dict[str, list[Path]]:
    """Returns the migration files of each component. Exits unless each file is listed exactly once."""
    components: dict[str, list[Path]] = {"outbox": [], "repositories": [], "surehook_server": [], "inbox": []}
    for source in sorted(ROOT.glob("crates/*/src/**/*.rs")):
        directory = ROOT / "crates" / source.relative_to(ROOT).parts[1] / "migrations"
        for name, entries in MIGRATION_LIST.findall(source.read_text("utf-8")):
            components[name.lower()] = [directory / f"{entry}.sql" for entry in re.findall(r'"(\w+)"', entries)]
    listed = [path for paths in components.values() for path in paths]
    for path in [*listed, *ROOT.glob("crates/*/migrations/*.sql")]:
        if not path.is_file():
            sys.exit(f"{path} is listed as a migration but does not exist.")
        if listed.count(path) != 1:
            sys.exit(f"{path} must appear exactly once in the list OUTBOX, REPOSITORIES, SUREHOOK_SERVER or INBOX.")
    check_numbers(components)
    return components


def check_numbers(components: dict[str, list[Path]]) -> None:
    """Exits unless each later migration has its own number, and each list ends with those in ascending order."""
    numbers: list[str] = []
    for component, paths in components.items():
        prefixes = [path.name.partition("_")[0] for path in paths]
        numbered = [prefix for prefix in prefixes if re.fullmatch(r"m\d{4}", prefix)]
        if prefixes[len(prefixes) - len(numbered) :] != sorted(numbered):
            sys.exit(f"The list {component.upper()} must end with its numbered migrations, in ascending order.")
        numbers += numbered
    if sum(map(len, components.values())) != DATED_MIGRATIONS + len(set(numbers)):
        sys.exit(f"Name a new migration mNNNN_NAME.sql, with a number after {max(numbers)}.")


def view_query(name: str, migrations: list[Path]) -> str:
    """Returns a view's latest query as written, because PostgreSQL versions print views differently."""
    text = "\n".join(path.read_text("utf-8") for path in migrations)
    pattern = rf"^CREATE (?:OR REPLACE )?VIEW {name}\b.*?\bAS\s(.*?);$"
    queries: list[str] = re.findall(pattern, text, re.DOTALL | re.MULTILINE)
    if not queries:
        sys.exit(f"No migration has a line that starts with CREATE VIEW {name}.")
    return queries[-1]
