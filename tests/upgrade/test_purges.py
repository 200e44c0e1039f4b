"""The binary in SUREHOOK_BINARY erases a customer, although another one has an event with the same id."""

import uuid

from scenario_1 import add_endpoint
from test_regressions import WithServer


class ReusedEventIds(WithServer):
    def test_a_purge_does_not_wait_for_the_event_of_another_customer(self) -> None:
        site = self.site
        event_id = uuid.uuid4()
        for count, owner in enumerate(("leaver", "other"), start=1):
            add_endpoint(site, owner, f"--owner {owner}")
            site.cli(f"endpoint pause {owner}")
            # One batch gives its events the same time, so the other's event has both an id and a time of the leaver's.
            publish = f"outbox_publish('OrderPaid', '{owner}/1', '{{}}', event_id => '{event_id}')"
            site.sql(f"SELECT {publish}, outbox_publish('OrderPaid', 'leaver/2', '{{}}')")
            site.wait_for_rows(2 * count, "outbox_deliveries")

        site.cli("endpoint remove --owner leaver --purge")
        site.wait_for_rows(1, "outbox_purges WHERE state = 'done' OR awaited_by IS NOT NULL")
        self.assertEqual(site.sql("SELECT state FROM outbox_purges"), "done")
        self.assertEqual(site.sql("SELECT aggregate_id FROM outbox_events WHERE NOT is_erased"), "other/1")

    def test_a_purge_keeps_the_responses_to_the_event_of_another_customer(self) -> None:
        site = self.site
        event_id = uuid.uuid4()
        for count, owner in enumerate(("leaver", "other"), start=1):
            add_endpoint(site, f"operator-{count}", f"--aggregate {owner}/1")
            site.sql(f"SELECT outbox_publish('OrderPaid', '{owner}/1', '{{}}', event_id => '{event_id}')")
            site.wait_for_rows(count, "outbox_attempts")
        site.sql("UPDATE outbox_attempts SET response_body = 'a quotation'")

        add_endpoint(site, "leaver", "--owner leaver")
        site.cli("endpoint remove --owner leaver --purge")
        site.wait_for_rows(1, "outbox_purges WHERE state = 'done'")
        kept = """
            SELECT e.aggregate_id FROM outbox_attempts AS a JOIN outbox_deliveries AS d USING (lane_id, seq)
              JOIN outbox_events AS e ON e.event_id = d.event_id AND e.created_at = d.event_created_at
             WHERE a.response_body IS NOT NULL"""
        self.assertEqual(site.sql(kept), "other/1")

    def test_a_purge_erases_an_unsent_event_although_the_event_of_another_customer_was_sent(self) -> None:
        site = self.site
        event_id = uuid.uuid4()
        add_endpoint(site, "other", "--owner other")
        for owner in ("leaver", "other"):
            site.sql(f"SELECT outbox_publish('OrderPaid', '{owner}/1', '{{}}', event_id => '{event_id}')")
            site.wait_for_rows(1, f"outbox_events WHERE aggregate_id = '{owner}/1'")
        site.wait_for_rows(1, "outbox_attempts")

        add_endpoint(site, "leaver", "--owner leaver")
        site.cli("endpoint remove leaver --purge")
        site.wait_for_rows(1, "outbox_purges WHERE state = 'done'")
        self.assertEqual(site.sql("SELECT aggregate_id FROM outbox_events WHERE NOT is_erased"), "other/1")
