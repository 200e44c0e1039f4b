"""Incidents of several kinds that are open during a rolling upgrade. The oracle is what the pager has received."""

import json

import scenario_3
from installation import wait_for
from scenario_1 import add_endpoint
from scenario_10 import wait_for_deadline

# Only the release mutes this kind. The two servers therefore disagree, even if no rule has changed between them.
MUTED_KIND = "endpoint_gone"
PAGED_BY_THE_RELEASE = [("build_missing", "unbuilt"), ("dead_letters", "rejecting")]
PAGED_BY_THE_NEW_SERVER = [(MUTED_KIND, "gone")]
ENDPOINTS = ("rejecting", "gone", "unbuilt", "outdated")


class Incidents:
    def __init__(self, site, address):
        self.site = site
        self.leave_outdated_dead_letter(address)
        add_endpoint(site, "alerts", "--alerts")
        site.receiver.statuses = {"rejecting": 400, "gone": 410}
        site.cli("repo create ci/faulty")
        add_endpoint(site, "rejecting", "--repo ci/faulty --max-attempts 1")
        add_endpoint(site, "gone", "--repo ci/faulty")
        add_endpoint(site, "unbuilt", "--repo ci/faulty --expect-status ci/* --expect-within 1s")
        wait_for_deadline(site, "unbuilt")
        scenario_3.push_hosted(site, address, "ci/faulty", "main")
        wait_for("the release's pages", lambda: self.messages("open") == PAGED_BY_THE_RELEASE)

    def leave_outdated_dead_letter(self, address):
        site = self.site
        site.cli("repo create ci/repaired")
        add_endpoint(site, "outdated", "--repo ci/repaired --max-attempts 1")
        for status, condition in ((400, "NOT is_outdated"), (200, "is_outdated")):
            site.receiver.statuses["outdated"] = status
            scenario_3.push_hosted(site, address, "ci/repaired", "main")
            site.wait_for_rows(1, f"outbox_dlq WHERE {condition}")
        site.wait_for_rows(0, "alert_pages WHERE resolved_at IS NULL")

    def messages(self, state, fields=("kind", "name")):
        bodies = [json.loads(request["body"]) for request in self.site.receiver.received("alerts")]
        return sorted(tuple(body[field] for field in fields) for body in bodies if body["state"] == state)

    def assert_open(self, expected):
        assert (self.messages("open"), self.messages("resolved")) == (expected, []), self.site.receiver.received(
            "alerts"
        )

    def check_that_the_release_decides(self):
        self.assert_open(PAGED_BY_THE_RELEASE)

    def check_that_the_new_server_continues(self):
        """It repeats no page, and resolves each one under its key after the repair."""
        site = self.site
        expected = PAGED_BY_THE_RELEASE + PAGED_BY_THE_NEW_SERVER
        wait_for("the new server's page", lambda: len(self.messages("open")) >= len(expected))
        self.assert_open(expected)
        site.receiver.statuses = {}
        site.cli("endpoint resume gone")
        site.cli("dlq dismiss --endpoint rejecting")
        site.cli("build dismiss --endpoint unbuilt")
        wait_for("the resolves", lambda: self.messages("resolved") == expected)
        assert self.messages("resolved", ["dedup_key"]) == self.messages("open", ["dedup_key"])
