"""The binary in SUREHOOK_BINARY keeps each release's interface, and refuses the data of a later one."""

import os
import unittest

import formats
import interface
from installation import Installation
from scenario import Scenario
from scenario_2 import WATCHED
from scenario_6 import REPORTED

# The payloads of these events have fields that the newer ones on the first page lack.
RARE_EVENTS = f"""
SELECT event_id FROM outbox_events
 WHERE starts_with(event_type, 'surehook.relay.') OR event_type = 'surehook.endpoint.disabled' OR is_erased
    OR aggregate_name = '{REPORTED}'"""


class Interface(unittest.TestCase):
    maxDiff = None

    def setUp(self):
        self.site = self.enterContext(Installation(os.environ["SUREHOOK_BINARY"]))

    def test_newer_schema_is_refused(self):
        site = self.site
        for database, component, line in (
            ("surehook", "outbox", "worker --listen 127.0.0.1:0"),
            ("surehook", "repositories", "serve --listen 127.0.0.1:0"),
            ("surehook", "repositories", "repo list"),
            ("inbox", "inbox", "receive list"),
        ):
            site.cli("receive list" if database == "inbox" else "repo list")
            site.sql(f"INSERT INTO surehook_migrations VALUES ('{component}', '99991231_future', '')", database)
            result = site.attempt(*site.command(line))
            self.assertEqual(result.returncode, 1, line)
            self.assertRegex(result.stderr, "schema is newer.*99991231_future.*upgrade surehook")
            site.sql("DELETE FROM surehook_migrations WHERE name = '99991231_future'", database)

    def test_interface_only_grows(self):
        self.site.start_receiver()
        scenario = Scenario(formats.numbers()[-1], self.site)
        scenario.populate()
        scenario.inspect()
        # The entries of the earlier scenarios are no longer on the first page.
        self.site.cli("audit list --limit 200")
        watched_push = self.site.cli(f"event list --repo {WATCHED}")[0]
        self.site.cli(f"event show {watched_push['event_id']}")
        for event_id in self.site.sql(RARE_EVENTS).split():
            self.site.cli(f"event show {event_id}")
        server, address = scenario.drain()
        # Only an alert has the field `alert`, and timing decides whether one is on an unfiltered first page.
        page = self.site.cli("delivery list --event-type surehook.alert")[0]
        self.assertIsInstance(page["alert"], str)
        self.site.cli(f"event list --aggregate {page['aggregate_id']}")
        self.site.cli(f"event show {page['event_id']}")
        # Not every page names repositories.
        of_builds = "outbox_events WHERE starts_with(aggregate_id, 'surehook.alerts/build_missing/')"
        self.site.cli("event show " + self.site.sql(f"SELECT event_id FROM {of_builds} ORDER BY created_at LIMIT 1"))
        current = interface.describe(self.site, scenario.operate(server, address))
        released = formats.facts("interface.txt")
        missing = formats.missing(released, lambda line: interface.is_still_available(self.site, line, current))
        self.assertEqual(missing, [])
