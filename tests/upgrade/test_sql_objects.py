"""The binary in SUREHOOK_BINARY keeps the released migrations, and the SQL objects that the last release uses."""

import os
import unittest

import last_release
import sql_objects
from installation import Installation


class SqlObjects(unittest.TestCase):
    maxDiff = None

    def setUp(self):
        self.site = self.enterContext(Installation(os.environ["SUREHOOK_BINARY"]))
        self.site.migrate()

    def lost(self):
        current = sql_objects.migrations(self.site) | sql_objects.read_catalog(self.site).keys()
        return sorted(last_release.read(last_release.SCHEMA) - current)

    def test_released_migrations_and_objects_in_use_remain(self):
        self.assertEqual(self.lost(), [])

        self.site.sql("ALTER TABLE outbox_events RENAME event_type TO kind")
        self.site.sql("UPDATE surehook_migrations SET text_hash = 'edited' WHERE name = '20261202_inbox'", "inbox")
        column, migration = self.lost()
        self.assertEqual(column, "sql column outbox_events.event_type text")
        self.assertRegex(migration, "^sql migration inbox 20261202_inbox ")

    def test_a_release_does_not_record_what_it_marks_as_unused(self):
        before = sql_objects.in_use(sql_objects.read_catalog(self.site))
        self.site.sql("""
            CREATE TABLE idle (id integer);
            COMMENT ON TABLE idle IS 'Unused.';
            CREATE FUNCTION idle() RETURNS integer RETURN 1;
            COMMENT ON FUNCTION idle IS 'Unused since 1.0.0.';
            CREATE TABLE links (id integer, idle integer);
            COMMENT ON TABLE links IS 'Unused links.';
            COMMENT ON COLUMN links.idle IS 'Internal. Unused.'""")
        added = sql_objects.in_use(sql_objects.read_catalog(self.site)) - before
        self.assertEqual(added, {"sql column links.id integer"})
