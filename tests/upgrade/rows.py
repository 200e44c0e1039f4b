"""Compares the rows of a database before and after its migrations. `conversions` declares the intended differences."""

import json
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Any

from installation import DATABASES, Installation

# Writes a query for each table. A partitioned table is read as a whole.
TABLE_QUERIES = """
    SELECT format('SELECT json_build_array(%L, %L::text[], (SELECT jsonb_agg(jsonb_build_array(t.*, ARRAY[%s])) FROM %I AS t));',
                  relname, array_agg(attname ORDER BY attnum),
                  string_agg(format('t.%I::text', attname), ',' ORDER BY attnum), relname)
      FROM pg_class AS c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
     WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'p') AND NOT relispartition
     GROUP BY relname"""


class Row(dict[str, Any]):
    """The JSON values of a row. Rows are compared by `texts`, because JSON conflates values such as NULL and 'null'."""

    def __init__(self, values: dict[str, Any], texts: dict[str, str | None]) -> None:
        super().__init__(values)
        self.texts = texts

    def key(self, columns: Sequence[str]) -> tuple[str | None, ...]:
        return tuple(self.texts[column] for column in columns)


class ReleasedRow(Row):
    """One conversion serves all formats, also those that lack a column."""

    def __missing__(self, _column: str) -> None:
        return None


class Tables(dict[str, list[Row]]):
    """The rows of each table."""

    def __init__(self) -> None:
        super().__init__()
        self.columns: dict[str, list[str]] = {}

    def has(self, table: str, /, **values: Any) -> bool:
        """Whether the table has a row with these values."""
        return any(all(row[column] == value for column, value in values.items()) for row in self[table])


@dataclass(frozen=True, eq=False)
class ChangedColumns:
    """In the selected rows, these columns may change. The other columns identify the new row."""

    table: str
    columns: list[str]
    _: KW_ONLY
    where: Callable[[Row], bool] = lambda _old: True
    check: Callable[[Row, Row, Tables], bool]


@dataclass(frozen=True, eq=False)
class DeletedRows:
    table: str
    _: KW_ONLY
    where: Callable[[Row], bool]
    check: Callable[[Row, Tables], bool]


@dataclass(frozen=True, eq=False)
class Dropped:
    table: str
    _: KW_ONLY
    check: Callable[[Row, Tables], bool] | None = None
    reason: str = ""

    def __post_init__(self) -> None:
        if bool(self.check) == bool(self.reason):
            raise ValueError(f"the conversion of {self.table} needs either a check or a reason")


@dataclass(frozen=True, eq=False)
class DroppedTable(Dropped):
    """It excuses nothing while the table exists."""


@dataclass(frozen=True, eq=False)
class DroppedColumn(Dropped):
    """It excuses nothing while the column exists."""

    column: str


Conversion = ChangedColumns | DeletedRows | DroppedColumn | DroppedTable


def read(site: Installation) -> Tables:
    """Reads every table. The tables of the receiver's database have the prefix `inbox.`."""
    tables = Tables()
    for database in DATABASES:
        prefix = "" if database == "surehook" else f"{database}."
        output = site.sql(site.sql(TABLE_QUERIES, database), database)
        # `splitlines` would also split at the Unicode separators within a value.
        for line in filter(None, output.split("\n")):
            name, columns, rows = json.loads(line)
            tables.columns[prefix + name] = columns
            tables[prefix + name] = [
                Row(values, dict(zip(columns, texts, strict=True))) for values, texts in rows or []
            ]
    return tables


def describe(conversion: Conversion) -> str:
    columns = ""
    if isinstance(conversion, ChangedColumns):
        columns = f" ({', '.join(conversion.columns)})"
    elif isinstance(conversion, DroppedColumn):
        columns = f" ({conversion.column})"
    return f"{type(conversion).__name__} of {conversion.table}{columns}"


class Comparison:
    """`losses` describes each value that has not survived. `checked` counts the rows of each conversion."""

    def __init__(self, before: Tables, after: Tables, conversions: Sequence[Conversion]) -> None:
        self.before = before
        self.after = after
        self.conversions = conversions
        self.checked: Counter[Conversion] = Counter()
        self.losses = [loss for table in before for loss in self.compare_table(table)]

    def declared(self, kind: type, table: str) -> list[Any]:
        return [each for each in self.conversions if isinstance(each, kind) and each.table == table]

    def compare_table(self, table: str) -> Iterator[str]:
        old_rows = [ReleasedRow(row, row.texts) for row in self.before[table]]
        if table not in self.after:
            yield from self.check_drop(f"the table {table}", self.declared(DroppedTable, table), old_rows)
            return

        kept_columns = []
        for column in self.before.columns[table]:
            if column in self.after.columns[table]:
                kept_columns.append(column)
            else:
                drops = [each for each in self.declared(DroppedColumn, table) if each.column == column]
                yield from self.check_drop(f"the column {table}.{column}", drops, old_rows)
        yield from self.compare_rows(table, kept_columns, old_rows)

    def check_drop(self, subject: str, drops: list[Any], old_rows: list[ReleasedRow]) -> Iterator[str]:
        if not drops:
            yield f"{subject} was dropped"
        for drop in drops:
            for old in old_rows:
                self.checked[drop] += 1
                if drop.check and not drop.check(old, self.after):
                    yield f"{describe(drop)} fails its check for {old}"

    def compare_rows(self, table: str, columns: list[str], old_rows: list[ReleasedRow]) -> Iterator[str]:
        """Pairs each old row with a new one. A new row serves only one, so a lost duplicate is a loss too."""
        rows_by_changes = defaultdict(list)
        for old in old_rows:
            changes = [each for each in self.declared(ChangedColumns, table) if set(each.columns) & set(columns)]
            rows_by_changes[tuple(each for each in changes if each.where(old))].append(old)

        # Rows that must stay identical choose first.
        unpaired = self.after[table]
        for changes in sorted(rows_by_changes, key=len):
            fixed_columns = [column for column in columns if not any(column in each.columns for each in changes)]
            candidates = defaultdict(list)
            for new in unpaired:
                candidates[new.key(fixed_columns)].append(new)
            for old in rows_by_changes[changes]:
                if similar := candidates[old.key(fixed_columns)]:
                    yield from self.take_successor(old, similar, changes)
                else:
                    yield from self.check_deletion(table, old)
            unpaired = [new for similar in candidates.values() for new in similar]

    def take_successor(self, old: Row, similar: list[Row], changes: tuple[ChangedColumns, ...]) -> Iterator[str]:
        self.checked.update(changes)
        for index, new in enumerate(similar):
            failed = [each for each in changes if not each.check(old, new, self.after)]
            if not failed:
                del similar[index]
                return
        for change in failed:
            values = {column: new.get(column) for column in change.columns}
            yield f"{describe(change)} fails its check with the new values {values} for {old}"

    def check_deletion(self, table: str, old: Row) -> Iterator[str]:
        deletions = [each for each in self.declared(DeletedRows, table) if each.where(old)]
        if not deletions:
            yield f"a row of {table} was {self.fate(table, old)}: {old}"
        for deletion in deletions:
            self.checked[deletion] += 1
            if not deletion.check(old, self.after):
                yield f"{describe(deletion)} fails its check for {old}"

    def fate(self, table: str, old: Row) -> str:
        """Names the columns in which the most similar row differs."""
        differences = [
            [column for column in old.texts if column in new.texts and old.texts[column] != new.texts[column]]
            for new in self.after[table]
        ]
        nearest = min(differences, key=len, default=None)
        return f"changed or deleted (the most similar row differs in {', '.join(nearest)})" if nearest else "deleted"
