"""Formats the objects that catalog.sql describes as the text of schema.sql."""

import json
import re
import textwrap
from pathlib import Path
from typing import Any

from postgres import Database
from sources import FUNCTION_SETTINGS, ROOT, view_query

CatalogObject = dict[str, Any]

WIDTH = 120
INDENT = "    "
HEADER = f"""\
-- The current database schema, for reference. To install it, run `surehook migrate`.
--
-- Generated from the migrations by `python3 scripts/schema`. Do not edit. To change a function, copy its definition
-- into a new migration, edit it there, and regenerate this file.
--
-- Components: outbox (events and deliveries), repositories (Git state, tokens and alerts), surehook_server (objects
-- that need both), inbox (`surehook receive`).
-- Each lists its migrations, then its tables, views and functions by name, with their comments from the database.
--
-- Not shown: weekly partitions, initial rows, the surehook_migrations table, lz4 compression of payloads (used if the
-- server supports it), and the search_path and privileges that are set on functions after migrating by
-- {FUNCTION_SETTINGS.relative_to(ROOT)}.
"""


def render(database: Database, components: dict[str, list[Path]]) -> str:
    """Migrates an empty database, and lists each object under the component that created it."""
    # A migration can read this table. It belongs to no component.
    database.execute("CREATE TABLE surehook_migrations (component text, name text, applied_at timestamptz)")
    objects = read_catalog(database)
    creators = {item["oid"]: "" for item in objects}
    for component, migrations in components.items():
        database.apply(migrations)
        objects = read_catalog(database)
        creators = {item["oid"]: component for item in objects} | creators
    blocks = [HEADER]
    for component, migrations in components.items():
        blocks.append(heading(component, migrations))
        blocks.extend(describe(item, migrations) for item in objects if creators[item["oid"]] == component)
    return "\n".join(blocks)


def read_catalog(database: Database) -> list[CatalogObject]:
    objects: list[CatalogObject] = json.loads(database.apply([Path(__file__).with_name("catalog.sql")]))
    return objects


def heading(component: str, migrations: list[Path]) -> str:
    rule = "=" * (WIDTH - len("-- "))
    lines = [rule, f"Component: {component}", rule, "Migrations, in application order:"]
    lines.extend(f"{number:3}. {path.relative_to(ROOT)}" for number, path in enumerate(migrations, 1))
    return "".join(f"-- {line}\n" for line in lines)


def describe(item: CatalogObject, migrations: list[Path]) -> str:
    match item["kind"]:
        case "table":
            definition = table(item)
        case "view":
            definition = view(item, migrations)
        case _:
            definition = function(item)
    statements = [definition, *map(wrap, item["statements"])]
    return comment(item["comment"]) + "".join(f"{statement};\n" for statement in statements)


def table(item: CatalogObject) -> str:
    members = [
        comment(column["comment"], INDENT) + wrap(f"{column['name']} {column['definition']}", INDENT)
        for column in item["columns"]
    ]
    members.extend(wrap(constraint, INDENT) for constraint in item["constraints"])
    partitioning = f" PARTITION BY {item['partition_key']}" if item["partition_key"] else ""
    return f"CREATE TABLE {item['name']} (\n" + ",\n".join(members) + "\n" + wrap(f"){partitioning}{options(item)}")


def view(item: CatalogObject, migrations: list[Path]) -> str:
    commented = [column for column in item["columns"] if column["comment"]]
    columns = "".join(comment(f"{column['name']}: {column['comment']}") for column in commented)
    return f"{columns}CREATE VIEW {item['name']}{options(item)} AS\n{view_query(item['name'], migrations)}"


def function(item: CatalogObject) -> str:
    """Leaves the name unqualified, so that a copy in a migration works with --schema."""
    definition: str = item["definition"].replace("FUNCTION public.", "FUNCTION ", 1).rstrip()
    signature, result, rest = definition.split("\n", 2)
    return "\n".join([wrap(signature), wrap(result), rest])


def options(item: CatalogObject) -> str:
    return f" WITH ({', '.join(item['options'])})" if item["options"] else ""


def comment(text: str | None, indent: str = "") -> str:
    prefix = f"{indent}-- "
    return "".join(f"{prefix}{line}\n" for line in textwrap.wrap(text or "", WIDTH - len(prefix)))


def wrap(sql: str, indent: str = "") -> str:
    """Breaks a long line after commas and before keywords, but never inside a string literal."""
    first, *pieces = re.split(r"(?:(?<=,) | (?=(?:AND|OR|CHECK|FOR|WHEN|WHERE|REFERENCES|EXECUTE) ))", sql)
    lines = [indent + first]
    for piece in pieces:
        is_in_literal = lines[-1].count("'") % 2 == 1
        if is_in_literal or len(f"{lines[-1]} {piece}") < WIDTH:
            lines[-1] += f" {piece}"
        else:
            lines.append(indent + INDENT + piece)
    return "\n".join(lines)
