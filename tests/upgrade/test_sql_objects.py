"""The schema of the binary in SUREHOOK_BINARY follows the rules of `sql_objects`, and those rules detect violations."""

import os
import unittest

import sql_objects
from installation import Installation

# The statement that creates each object.
ADDITIONS = {
    "TABLE added_table": "CREATE TABLE added_table (id integer)",
    "VIEW added_view": "CREATE VIEW added_view AS SELECT 1 AS id",
    "FUNCTION added_function": "CREATE FUNCTION added_function() RETURNS integer RETURN 1",
}


class SqlObjects(unittest.TestCase):
    maxDiff = None

    def setUp(self):
        self.site = self.enterContext(Installation(os.environ["SUREHOOK_BINARY"]))
        self.site.cli("migrate")
        self.site.cli("receive list")

    def violations(self, promised, added_text=""):
        manual = sql_objects.read_manual() + added_text
        return sql_objects.violations(sql_objects.read_catalog(self.site), promised, manual)

    def release(self):
        return sql_objects.promised_by(sql_objects.read_catalog(self.site))

    def comment_on_additions(self, text):
        self.site.sql(";".join(f"COMMENT ON {each} IS '{text}'" for each in ADDITIONS))

    def test_released_objects_stay_and_new_ones_are_internal_or_documented(self):
        released = sql_objects.released()
        self.assertEqual(self.violations(released), [])

        # The manual names neither function. The first is internal, and the last release uses it. The second is permanent.
        self.site.sql("DROP FUNCTION outbox_fan_out_short, surehook_skip_further_build_alert")
        self.site.sql("COMMENT ON TABLE build_alerts IS 'Internal.'")
        expected = [
            "build_alerts is released, and cannot become internal",
            "removed or changed: sql function outbox_fan_out_short",
            "removed or changed: sql function surehook_skip_further_build_alert",
        ]
        self.assertEqual([line.partition("(")[0] for line in self.violations(released)], expected)

    def test_a_new_object_needs_a_mark_or_documentation(self):
        before = self.release()
        self.site.sql(";".join(ADDITIONS.values()))
        found = self.violations(before, "added_table, `added_views`")
        self.assertEqual([line.split()[0] for line in found], ["added_function", "added_table", "added_view"])
        self.assertEqual(self.violations(before, "`added_table`, `added_view` and `added_function()`"), [])
        self.comment_on_additions("Internal. An example.")
        self.assertEqual(self.violations(before), [])

    def test_an_internal_object_stays_for_one_release_after_its_last_use(self):
        self.site.sql(";".join(ADDITIONS.values()))
        self.comment_on_additions("Internal. An example.")
        first = self.release()
        self.comment_on_additions("Internal. Unused.")
        self.assertEqual(self.violations(first), [])
        second = self.release()

        self.site.sql(";".join(f"DROP {each}" for each in ADDITIONS))
        self.assertEqual(len(self.violations(first)), len(ADDITIONS))
        self.assertEqual(first.permanent, second.permanent)
        self.assertEqual(self.violations(second), [])
