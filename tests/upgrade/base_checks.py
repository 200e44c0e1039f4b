"""The checks that the upgrade gate runs on every format. `test_upgrade` adds those of later releases."""

import base64
import hmac
import json
import os
import re
from collections.abc import Callable
from functools import partial
from typing import Any

import behavior
import formats
import recordings
import restores
import rows
import scenario_1
from comparison import differences
from conversions import CONVERSIONS
from corrections import (
    NEW_ALERT,
    NEW_DOCTOR_FAILURE,
    corrected,
    corrected_listings,
    current_command,
    in_order_of_delivery,
)
from fixture import Fixture
from installation import Installation, concurrently, http, wait_for
from scenario_1 import git_url

# Text for people, and values that depend on the current time.
UNSTABLE_FIELDS = {"as_of", "explanation", "next", "what_to_do", "runbook", "health", "problems", "is_queued"}
UNSTABLE_PATHS = re.compile(
    r"(repo remotes|forge ).*\.(status|is_persistent)|.*\.diagnosis\.(summary|notes|\w+\.message|cause\.fix)"
    r"|delivery explain .*\.build\.summary|.*\.outcome\.(detail|deployments)"
)
# The headers that depend only on the endpoint and the event, and those that also depend on the body.
STABLE_HEADERS = ("x-webhook-id", "x-team", "authorization", "x-github-event", "x-gitlab-event", "x-gitlab-token")
STABLE_HEADERS += ("x-gitea-event", "x-github-delivery", "x-gitea-delivery", "content-type")
SIGNATURE_HEADERS = ("x-signature", "x-hub-signature-256", "x-gitea-signature")


def is_unstable(path):
    return path.rpartition(".")[2] in UNSTABLE_FIELDS or UNSTABLE_PATHS.fullmatch(path)


def parse_body(request):
    try:
        return json.loads(request["body"])
    except ValueError as error:
        raise AssertionError(f"the body of this request is not JSON: {request}") from error


class SinceFormat1:
    """The checks for every format. Later formats add theirs."""

    maxDiff = None
    number = None
    # The alerts about the fixture's dead letters and old deliveries may not have resolved yet.
    known_problems = frozenset({"oldest_pending", "dead_letters"})

    def setUp(self):
        self.site = self.enterContext(Installation(os.environ["SUREHOOK_BINARY"]))
        self.fixture = Fixture(self.number, self.site)
        self.expected = self.fixture.expected
        self.listings = corrected_listings(self.number, self.expected["listings"])

    # The ids of the webhooks that the release sent, and that a restore makes dead letters instead.
    outdated: frozenset[str] = frozenset()

    def drain(self, **statuses):
        self.fixture.start_receiver()
        self.server, address = self.fixture.scenario.drain(**statuses)
        self.assertNotIn("no partition of relation", (self.site.root / "log").read_text())
        return address

    def assert_contains(self, actual, expected, path):
        """Equality, except that objects may have gained fields."""
        # The audit log keeps the paths of its time.
        if not path.startswith("audit list"):
            expected = json.loads(json.dumps(expected).replace(self.expected["root"], str(self.site.root)))
        self.assertEqual(list(differences(expected, actual, path, is_unstable)), [])

    def assert_pending_work_arrived(self):
        lines = self.site.sql("SELECT delivery_id, aggregate_id FROM outbox_status").splitlines()
        aggregates = dict(line.split("|") for line in lines)

        def lanes(requests):
            found = {}
            for request in requests:
                headers, body = request["headers"], parse_body(request)
                sent = [request.get("path", f"/{request['endpoint']}"), request.get("client")]
                sent += map(headers.get, STABLE_HEADERS)
                # The release stored no bytes for the pushes that it had not captured.
                if body.get("ref") == "refs/heads/uncaptured":
                    sent += [body["after"], body.get("sequence"), body.get("push_options")]
                else:
                    sent += [request["body"], *map(headers.get, SIGNATURE_HEADERS)]
                if request["endpoint"] not in ("alerts", "pager", "chat"):
                    found.setdefault((request["endpoint"], aggregates.get(headers["x-webhook-id"])), []).append(sent)
            return found

        expected = [each for each in self.expected["requests"] if each["headers"]["x-webhook-id"] not in self.outdated]
        self.assertEqual(lanes(self.site.receiver.requests), lanes(expected))
        letters = self.site.sql("SELECT delivery_id FROM outbox_dlq WHERE reason = 'outdated' AND state = 'dead'")
        self.assertEqual(set(letters.split()), self.outdated)
        for request in self.site.receiver.received("rotating"):
            headers = request["headers"]
            signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.{request['body']}".encode()
            for secret in (scenario_1.SECRET, scenario_1.NEXT_SECRET):
                signature = base64.b64encode(hmac.digest(secret.encode(), signed, "sha256")).decode()
                self.assertIn(f"v1,{signature}", headers["webhook-signature"].split())

    def repository_checks(self):
        """They take the server's address and run at once, so none may depend on the changes of another."""
        return [self.assert_tokens_and_sequence_continue]

    def assert_repositories_work(self, address):
        concurrently(*(partial(check, address) for check in self.repository_checks()))

    def assert_tokens_and_sequence_continue(self, address):
        site = self.site
        urls = {note: git_url(site, address, "team/app", note) for note in site.credentials}
        site.run("git", "clone", urls["read"], "work")
        site.run("git", "-C", "work", "fsck", "--full")
        site.run("git", "ls-remote", urls["admin"].replace("team/app", "sha256"))
        self.assertIn("Authentication failed", site.attempt("git", "ls-remote", urls["revoked"]).stderr)
        self.assertIn("403", site.attempt("git", "-C", "work", "push", urls["read"], "HEAD:denied").stderr)
        before = site.run("git", "-C", "work", "rev-parse", "HEAD")
        after = site.push(urls["push"], "main")
        request = wait_for("a new push", lambda: [r for r in site.receiver.received("late") if after in r["body"]])[0]
        self.assert_contains(json.loads(request["body"]), {"before": before, "after": after, "sequence": 4}, "push")

    def assert_history_is_searchable(self):
        site = self.site
        forge_ids = {site.cli(f"repo show {name}")["forge_id"] for name in ("team/app", "sha256", "imported")}
        self.assertEqual(len(forge_ids - {None}), 3)

        pushes = [event for event in site.cli("event list --repo team/app") if event["commit"]]
        self.assertTrue(pushes)
        for push in pushes:
            self.assertIn(push, site.cli(f"event list --commit {push['commit'][:7]}"))
            self.assertIn(push, site.cli(f"event list --ref {push['ref']}"))
        letter = site.cli("dlq list --endpoint rejecting")[0]
        self.assertIn(letter, site.cli(f"dlq list --cause http_{letter['last_status_code']}"))
        self.assertIn(letter["delivery_id"], [row["delivery_id"] for row in site.cli("delivery list --state failed")])

    def assert_receiver_remembers_its_builds(self):
        site = self.site
        address = site.start(*scenario_1.RECEIVE)[1]
        row = site.sql(
            "SELECT webhook_id, after_sha, encode(payload, 'hex') FROM inbox_builds WHERE build_id = 1", "inbox"
        )
        webhook_id, commit, payload = row.split("|")
        body = bytes.fromhex(payload)
        signature = hmac.digest(scenario_1.SECRET.encode(), body, "sha256").hex()
        headers = {"Content-Type": "application/json", "X-Webhook-Id": webhook_id, "X-Signature": signature}
        self.assertEqual(http(f"http://{address}/", body, headers)[0], 409)
        self.assertIn(f"built {commit}", site.run(*site.command("receive log 1")))

    def assert_state_outside_backups_works(self, address):
        """Later formats have some."""

    def assert_doctor_and_backup_succeed(self):
        findings = json.loads(self.site.attempt(*self.site.command("doctor --json")).stdout)["findings"]
        failures = [each for each in findings if each["result"] == "fail" and each["check"] not in self.known_problems]
        self.assertRegex("\n".join(each["found"] for each in failures), NEW_DOCTOR_FAILURE)
        released = json.loads((self.site.root / "backup/backup.json").read_text())
        self.assertEqual(self.site.cli("backup upgraded")["repositories"], released["repositories"])

    def test_migrations_keep_every_row(self):
        self.assert_rows_survive(self.assert_listings_are_the_same)

    def assert_listings_are_the_same(self) -> None:
        for line in self.listings:
            with self.subTest(line):
                self.assert_listing_is_the_same(line)

    def assert_listing_is_the_same(self, line: str) -> None:
        self.assert_contains(self.site.cli(current_command(self.number, line)), self.listing(line), line)

    def listing(self, line: str) -> Any:
        if line != "event list":
            return self.listings[line]
        positions = json.loads(self.site.sql("SELECT json_object_agg(event_id, position_in_call) FROM outbox_events"))
        return in_order_of_delivery(self.listings[line], positions)

    def is_current_format(self) -> bool:
        """Whether the build has no other migrations or functions than this format, as just after a release."""
        if self.number < formats.numbers()[-1]:
            return False
        history = "SELECT component, text_hash FROM surehook_migrations ORDER BY 1, 2"
        with Installation(os.environ["SUREHOOK_BINARY"]) as new_site:
            new_site.migrate()
            return new_site.sql(history) == self.site.sql(history)

    def assert_only_migrate_upgrades(self, before: rows.Tables) -> None:
        site = self.site
        count_migrations = "SELECT count(*) FROM surehook_migrations"
        applied = site.sql(count_migrations)
        for line in ("endpoint list", "token create --admin", "doctor", "receive list"):
            result = site.attempt(*site.command(line))
            # The receiver's tables are the same in several formats.
            if line != "receive list" or result.returncode != 0:
                self.assertEqual(result.returncode, 1, line)
                self.assertRegex(result.stdout + result.stderr, r"surehook (.* )?migrate\b")
        released = json.loads((site.root / "backup/backup.json").read_text())
        self.assertEqual(site.cli("backup unchanged")["repositories"], released["repositories"])
        self.assertEqual(rows.Comparison(before, rows.read(site), []).losses, [])
        self.assertEqual(site.sql(count_migrations), applied)

    def assert_rows_survive(self, check_listings: Callable[[], None] = lambda: None) -> None:
        self.fixture.load()
        before = rows.read(self.site)
        if not self.is_current_format():
            self.assert_only_migrate_upgrades(before)
        self.site.migrate()
        check_listings()
        comparison = rows.Comparison(before, rows.read(self.site), CONVERSIONS)
        for conversion, count in comparison.checked.items():
            print(f"{rows.describe(conversion)}: {count} rows")
        self.assertEqual(len(comparison.losses), 0, "see conversions.py\n" + "\n".join(comparison.losses))
        self.assert_history_is_searchable()
        self.assert_receiver_remembers_its_builds()

    def test_upgrade_aborts_no_transaction_of_an_application(self):
        self.fixture.load()
        # The transaction outlasts deadlock_timeout, and then needs the tables that the upgrade would have locked by then.
        steps = (
            "BEGIN; SELECT count(*) FROM token_grants, endpoints",
            "SELECT pg_sleep(3)",
            "SELECT outbox_ensure_partitions()",
            "SELECT outbox_enqueue('order.paid', 'during', '{}'), count(*) FROM outbox_status; COMMIT",
        )
        psql = ["psql", "-XqAt", "-vON_ERROR_STOP=1", self.site.url("surehook")]
        application = self.site.spawn(*psql, *(f"--command={step}" for step in steps))
        # The first step prints its count once it has its locks.
        self.assertRegex(application.stdout.readline(), r"^\d+$")
        self.site.cli("migrate")
        self.assertEqual(application.wait(), 0, (self.site.root / "log").read_text())
        self.site.wait_for_rows(1, "outbox_events WHERE aggregate_id = 'during'")

    def test_pending_work_arrives_with_the_same_ids_and_bytes(self):
        self.fixture.load()
        address = self.drain()
        self.assert_pending_work_arrived()
        self.assert_doctor_and_backup_succeed()
        self.assert_repositories_work(address)
        self.assert_state_outside_backups_works(address)

    def test_the_same_events_cause_the_same_webhooks_and_alerts(self):
        released = recordings.read(self.number, recordings.BEHAVIOR)
        current = behavior.observe(self.fixture, released["root"])
        if self.number < formats.numbers()[-1]:
            current = behavior.without_alerts(current)
        else:
            self.assertEqual(sum(cause.startswith(f"open {NEW_ALERT}") for cause in current), 1)
            current = {cause: requests for cause, requests in current.items() if NEW_ALERT not in cause}
        changes = behavior.changes(corrected(self.number, released["results"]), current)
        self.assertEqual(len(changes), 0, "\n" + "\n".join(changes))

    def test_backup_restores(self):
        self.fixture.restore("backup")
        self.outdated = restores.outdated_pushes(self.site)
        self.assertTrue(self.outdated)
        address = self.drain()
        self.assert_pending_work_arrived()
        self.assert_repositories_work(address)

    # A format that does not run whole runs these shorter forms of the tests of rows, pending work and backups.

    def check_rows_survive(self) -> None:
        self.assert_rows_survive()

    def check_stored_data_survives(self):
        self.fixture.load()
        address = self.drain()
        self.assert_pending_work_arrived()
        self.assert_tokens_and_sequence_continue(address)

    def check_backup_data_survives(self):
        self.fixture.restore("backup")
        waiting = restores.awaiting_capture(self.site)
        # The listings were recorded after encryption had hidden the paths of URLs.
        for line in ("event list", "delivery list", "dlq list"):
            expected = [{field: row[field] for field in row if not field.endswith("url")} for row in self.listing(line)]
            for row in expected:
                if "next_attempt_at" in row and row["delivery_id"] in waiting:
                    row["next_attempt_at"] = None
            self.assert_contains(self.site.cli(current_command(self.number, line)), expected, line)
