"""The comparison of rows accepts a declared conversion that keeps its data, and rejects every other change."""

import os
import unittest

import rows
from installation import Installation
from rows import ChangedColumns, DeletedRows, DroppedColumn, DroppedTable

RELEASED_DATABASE = """
DROP SCHEMA public CASCADE;
CREATE SCHEMA public;
CREATE TABLE walls (name text, color text, notes jsonb) PARTITION BY LIST (name);
CREATE TABLE other_walls PARTITION OF walls DEFAULT;
INSERT INTO walls VALUES ('north', 'teal', 'null'), ('south', 'red', NULL), ('south', 'red', NULL);
"""
COPY = "CREATE TABLE paints AS SELECT name, color FROM walls;"
COPY_NORTH = "CREATE TABLE paints AS SELECT name, color FROM walls WHERE name = 'north';"
REPAINT = "UPDATE walls SET color = 'blue' WHERE color = 'teal';"


def is_copied(old, tables):
    return tables.has("paints", name=old["name"], color=old["color"])


def is_teal(old):
    return old["color"] == "teal"


class Conversions(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.site = cls.enterClassContext(Installation(os.environ["SUREHOOK_BINARY"]))

    def losses(self, migration, *conversions):
        self.site.sql(RELEASED_DATABASE)
        before = rows.read(self.site)
        self.site.sql(migration)
        return "\n".join(rows.Comparison(before, rows.read(self.site), conversions).losses)

    def test_additions_need_no_declaration(self):
        self.assertEqual(self.losses(f"{COPY} ALTER TABLE walls ADD height int; INSERT INTO walls VALUES ('east')"), "")

    def test_an_undeclared_change_fails(self):
        for migration, loss in {
            "DELETE FROM walls WHERE name = 'north'": "a row of walls .*'north'",
            "DELETE FROM walls WHERE ctid = (SELECT max(ctid) FROM walls)": "a row of walls .*'south'",
            REPAINT: r"differs in color\)",
            "UPDATE walls SET notes = NULL": r"differs in notes\)",
            "ALTER TABLE walls DROP color": "the column walls.color was dropped",
            "DROP TABLE walls": "the table walls was dropped",
        }.items():
            self.assertRegex(self.losses(migration), loss)

    def test_a_changed_column_excuses_only_its_rows_and_its_new_value(self):
        change = ChangedColumns("walls", ["color"], where=is_teal, check=lambda _old, new, _: new["color"] == "blue")
        self.assertEqual(self.losses(REPAINT, change), "")
        for migration, loss in {
            "SELECT": "fails its check .*'teal'",
            REPAINT.replace("blue", "green"): "fails its check .*'green'",
            "UPDATE walls SET color = 'blue'": "a row of walls .*'south'",
            f"{REPAINT} UPDATE walls SET notes = '1' WHERE name = 'north'": "a row of walls .*'north'",
            "DELETE FROM walls WHERE name = 'north'": "a row of walls .*'north'",
        }.items():
            self.assertRegex(self.losses(migration, change), loss)

    def test_deleted_rows_must_be_selected_and_in_their_new_place(self):
        deletion = DeletedRows("walls", where=is_teal, check=is_copied)
        delete = "DELETE FROM walls WHERE color = 'teal';"
        self.assertEqual(self.losses(COPY + delete, deletion), "")
        self.assertRegex(self.losses(delete + COPY, deletion), "fails its check .*'north'")
        self.assertRegex(self.losses(f"{COPY} DELETE FROM walls", deletion), "a row of walls .*'south'")

    def test_each_dropped_value_must_be_in_its_new_place(self):
        for drop, conversion in {
            "ALTER TABLE walls DROP color": DroppedColumn("walls", "color", check=is_copied),
            "DROP TABLE walls": DroppedTable("walls", check=is_copied),
        }.items():
            self.assertEqual(self.losses(COPY + drop, conversion), "")
            self.assertRegex(self.losses(COPY_NORTH + drop, conversion), "fails its check .*'south'")

    def test_a_reason_excuses_only_the_drop(self):
        table, column = DroppedTable("walls", reason="Unread."), DroppedColumn("walls", "color", reason="Unread.")
        self.assertEqual(self.losses("DROP TABLE walls", table), "")
        self.assertEqual(self.losses("ALTER TABLE walls DROP color", column), "")
        self.assertRegex(self.losses(REPAINT, table, column), "a row of walls")
        self.assertRegex(self.losses("ALTER TABLE walls DROP notes", column), "walls.notes was dropped")
        self.assertRegex(self.losses("ALTER TABLE walls DROP color; DELETE FROM walls", column), "a row of walls")

    def test_a_drop_needs_a_check_or_a_reason(self):
        self.assertRaises(ValueError, DroppedTable, "walls")

    def test_a_conversion_ignores_a_format_that_lacks_its_data(self):
        later_column = ChangedColumns("walls", ["height"], check=lambda *_: False)
        later_rows = ChangedColumns("walls", ["color"], where=lambda old: old["height"] == 3, check=lambda *_: False)
        self.assertEqual(self.losses("ALTER TABLE walls ADD height int DEFAULT 3", later_column, later_rows), "")
