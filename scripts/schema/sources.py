"""Reads the migrations and function files, in application order, from their lists in the Rust sources."""

import re
import sys
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
INSTALL_FUNCTIONS = ROOT / "crates/surehook-runtime/src/migrate/sql/functions_install.sql"
MIGRATION_LIST = re.compile(
    r"const (\w+): &\[Migration\] =\s*migrations!\[\s*(?:functions: \[(.*?)\];)?(.*?)\];", re.DOTALL
)
# The migrations up to release 0.5.0 have dates in their names. The numbers of later ones continue from this count.
DATED_MIGRATIONS = 115
# Up to this number, migrations also replaced functions.
LAST_MIGRATION_WITH_FUNCTIONS = "m0196"


@dataclass
class Component:
    migrations: list[Path] = field(default_factory=list)
    functions: list[Path] = field(default_factory=list)

    def source(self) -> str:
        return "".join(path.read_text("utf-8") + "\n" for path in self.functions)

    def install_functions(self) -> str:
        """Returns the statement with which the migrator installs the functions."""
        return INSTALL_FUNCTIONS.read_text("utf-8").replace(":source", f"$source$\n{self.source()}$source$")


def read_components() -> dict[str, Component]:
    """Returns the files of each component. Exits unless each file is listed exactly once."""
    components = {name: Component() for name in ("outbox", "repositories", "surehook_server", "inbox")}
    for source in sorted(ROOT.glob("crates/*/src/**/*.rs")):
        crate = ROOT / "crates" / source.relative_to(ROOT).parts[1]
        for name, functions, migrations in MIGRATION_LIST.findall(source.read_text("utf-8")):
            components[name.lower()] = Component(
                listed_files(crate / "migrations", migrations), listed_files(crate / "sql", functions)
            )
    listed = [path for component in components.values() for path in component.migrations + component.functions]
    for path in [*listed, *ROOT.glob("crates/*/migrations/*.sql"), *ROOT.glob("crates/*/sql/*.sql")]:
        if not path.is_file():
            sys.exit(f"{path} is listed but does not exist.")
        if listed.count(path) != 1:
            sys.exit(f"{path} must appear exactly once in the list OUTBOX, REPOSITORIES, SUREHOOK_SERVER or INBOX.")
    check_numbers({name: component.migrations for name, component in components.items()})
    check_no_copies([path for component in components.values() for path in component.migrations])
    return components


def listed_files(directory: Path, entries: str) -> list[Path]:
    return [directory / f"{entry}.sql" for entry in re.findall(r'"(\w+)"', entries)]


def check_no_copies(migrations: list[Path]) -> None:
    """Exits if a new migration changes a function, which the source file would silently undo."""
    for path in migrations:
        is_new = path.name.partition("_")[0] > LAST_MIGRATION_WITH_FUNCTIONS
        if is_new and re.search(r"\b(REPLACE|ALTER|COMMENT ON) FUNCTION\b", path.read_text("utf-8")):
            sys.exit(f"{path} changes a function. Change it in its file in crates/*/sql instead.")


def check_functions_have_sources(names: list[str], components: dict[str, Component]) -> None:
    """Exits unless the source files define each of these functions exactly once."""
    source = "".join(component.source() for component in components.values())
    defined = re.findall(r"^CREATE OR REPLACE FUNCTION (\w+)\(", source, re.MULTILINE)
    for name in names:
        if defined.count(name) != 1 or names.count(name) != 1:
            sys.exit(f"The function {name} needs exactly one signature, and one definition in crates/*/sql.")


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
