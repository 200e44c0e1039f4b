"""The binary in SUREHOOK_BINARY keeps the names that the last release documents, and refuses the data of a later one."""

import os
import unittest

import breaks
import interface
import last_release
from installation import Installation


class Interface(unittest.TestCase):
    maxDiff = None

    def setUp(self):
        self.site = self.enterContext(Installation(os.environ["SUREHOOK_BINARY"]))

    def test_newer_schema_is_refused(self):
        site = self.site
        site.migrate()
        for database, component, line in (
            ("surehook", "outbox", "worker --listen 127.0.0.1:0"),
            ("surehook", "repositories", "serve --listen 127.0.0.1:0"),
            ("surehook", "repositories", "repo list"),
            ("inbox", "inbox", "receive list"),
        ):
            site.sql(f"INSERT INTO surehook_migrations VALUES ('{component}', '99991231_future', '')", database)
            result = site.attempt(*site.command(line))
            self.assertEqual(result.returncode, 1, line)
            self.assertRegex(result.stderr, "schema is newer.*99991231_future.*upgrade surehook")
            site.sql("DELETE FROM surehook_migrations WHERE name = '99991231_future'", database)

    def assert_kept(self, released, current):
        missing = [line for line in released if not interface.is_still_available(self.site, line, current)]
        mentions = breaks.declared(breaks.CHANGELOG.read_text(), last_release.version())
        self.assertEqual(breaks.undeclared(missing, current, mentions), [])

    def test_commands_settings_api_and_sql_keep_their_names(self):
        released = [line for line in last_release.read(last_release.NAMES) if line.startswith(interface.DECLARED_KINDS)]
        self.assert_kept(released, interface.declared(self.site))

    def test_output_webhooks_and_metrics_keep_their_names(self):
        names = last_release.read(last_release.NAMES)
        released = [line for line in names if not line.startswith(interface.DECLARED_KINDS)]
        self.assert_kept(released, interface.observed(self.site))
