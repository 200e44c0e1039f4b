"""The stored values that migrations convert or drop. The gate requires that every other value survives unchanged.

A migration that changes or removes stored values adds an entry to CONVERSIONS, with an assertion about their new place:

    ChangedColumns("endpoints", ["color"], where=lambda old: old["color"] == "teal",
                   check=lambda old, new, tables: new["color"] == "blue")
    DroppedColumn("endpoints", "color",
                  check=lambda old, tables: tables.has("paints", name=old["name"], color=old["color"]))
    DroppedTable("old_paints", check=lambda old, tables: tables.has("paints", name=old["name"]))
    DroppedTable("brushes", reason="Nothing has read it since 0.5.0.")
    DeletedRows("paints", where=lambda old: old["name"] == "marker",
                check=lambda old, tables: tables.has("endpoints", name=old["endpoint"], is_marked=True))

`old` is a row as a release stored it, and `new` is that row after all migrations. Both are dictionaries with the values
of `to_json(row)`. In `old`, a column that the release did not have is None. `tables` has the rows after the migrations:
`tables["paints"]` lists them, and `tables.has` searches them. `check` returns whether the data is in its new place.
A dropped table or column that nothing reads has a `reason` instead. The tables of `receive` are named `inbox.TABLE`.

An entry excuses only its own rows and columns. New rows, columns and tables need no entry, and neither does a change of
a column that no release had. If a conversion also changes what commands print or receivers get, see `corrections`.

`./test upgrade:N` prints how many rows of format N each entry has checked. Confirm that some format has such rows.
"""

from rows import ChangedColumns, Conversion, DeletedRows, DroppedColumn, DroppedTable, Row, Tables  # noqa: F401


def keeps_retained_settings(old: Row, new: Row, _tables: Tables) -> bool:
    return old["retained_settings"].items() <= new["retained_settings"].items()


CONVERSIONS: list[Conversion] = [
    DroppedTable("build_alerts", reason="Nothing has read it since 0.5.0. The alerts themselves stay."),
    DroppedTable("missing_builds", reason="Nothing has read it since 0.5.0, which derives it from expected_builds."),
    DroppedTable("forge_pushers", reason="Rows lasted a day. 0.6.0 copies the uncaptured ones to forge_reports."),
    # Releases up to 0.11.0 add retained settings when they change a default.
    ChangedColumns("endpoints", ["retained_settings"], check=keeps_retained_settings),
    ChangedColumns("forges", ["retained_settings"], check=keeps_retained_settings),
]
