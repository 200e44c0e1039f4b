"""The upgrade gate: the binary in SUREHOOK_BINARY opens each release's data, and treats it as that release did."""

import base64
import hmac
import json
import os
import re
import unittest
from functools import partial

import behavior
import formats
import scenario_1
import scenario_2
import scenario_3
import scenario_4
import scenario_5
from comparison import differences
from corrections import corrected
from fixture import Fixture
from installation import DATABASES, Installation, concurrently, http, wait_for
from scenario import SERVE
from scenario_1 import git_url

# Text for people, and values that depend on the current time.
UNSTABLE_FIELDS = {"as_of", "explanation", "next", "what_to_do", "runbook", "health", "problems", "is_queued"}
UNSTABLE_PATHS = re.compile(
    r"(repo remotes|forge ).*\.(status|is_persistent)|.*\.diagnosis\.(summary|notes|\w+\.message|cause\.fix)"
)
# The headers that depend only on the endpoint and the event, and those that also depend on the body.
STABLE_HEADERS = ("x-webhook-id", "x-team", "authorization", "x-github-event", "x-gitlab-event", "x-gitlab-token")
STABLE_HEADERS += ("x-gitea-event", "x-github-delivery", "x-gitea-delivery", "content-type")
SIGNATURE_HEADERS = ("x-signature", "x-hub-signature-256", "x-gitea-signature")


def is_unstable(path):
    return path.rpartition(".")[2] in UNSTABLE_FIELDS or UNSTABLE_PATHS.fullmatch(path)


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
        rows = self.site.sql("SELECT delivery_id, aggregate_id FROM outbox_status").splitlines()
        aggregates = dict(row.split("|") for row in rows)

        def lanes(requests):
            found = {}
            for request in requests:
                headers, body = request["headers"], json.loads(request["body"])
                sent = [request.get("path", f"/{request['endpoint']}"), request.get("client")]
                sent += map(headers.get, STABLE_HEADERS)
                # The release stored no bytes for the pushes that it had not captured.
                if body.get("ref") == "refs/heads/uncaptured":
                    sent += [body["after"], body.get("sequence"), body.get("push_options")]
                else:
                    sent += [request["body"], *map(headers.get, SIGNATURE_HEADERS)]
                if request["endpoint"] not in ("alerts", "pager"):
                    found.setdefault((request["endpoint"], aggregates.get(headers["x-webhook-id"])), []).append(sent)
            return found

        self.assertEqual(lanes(self.site.receiver.requests), lanes(self.expected["requests"]))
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
        self.assertEqual(failures, [])
        released = json.loads((self.site.root / "backup/backup.json").read_text())
        self.assertEqual(self.site.cli("backup upgraded")["repositories"], released["repositories"])

    def test_migrations_keep_every_row(self):
        self.fixture.load()
        # A migration may add retained settings, so each stored one is compared by itself.
        selects = """
            SELECT format('SELECT %L, row(%s)::text FROM %I;', relname, string_agg(quote_ident(attname), ','), relname)
              FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
             WHERE relnamespace = 'public'::regnamespace AND relkind = 'r' AND attname <> 'retained_settings'
             GROUP BY relname
            UNION ALL
            SELECT format('SELECT %L, name, jsonb_each(retained_settings) FROM %I;', relname, relname)
              FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND attname = 'retained_settings'
             WHERE relnamespace = 'public'::regnamespace AND relkind = 'r'
        """
        queries = {database: self.site.sql(selects, database) for database in DATABASES}

        def rows():
            return {row for database, query in queries.items() for row in self.site.sql(query, database).splitlines()}

        before = rows()
        for line, expected in self.expected["listings"].items():
            with self.subTest(line):
                self.assert_contains(self.site.cli(line), expected, line)
        self.assertEqual(before - rows(), set())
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
        self.assert_doctor_names_an_old_process()

    def assert_doctor_names_an_old_process(self):
        row = "gen_random_uuid(), 'old', now() + interval '1 hour'"
        self.site.sql(f"INSERT INTO outbox_workers (worker_id, node, heartbeat_at) VALUES ({row})")
        self.assertIn("old runs surehook 0.2.0 or earlier", self.site.attempt(*self.site.command("doctor")).stdout)

    def test_pending_work_arrives_with_the_same_ids_and_bytes(self):
        self.fixture.load()
        address = self.drain()
        self.assert_pending_work_arrived()
        self.assert_doctor_and_backup_succeed()
        self.assert_repositories_work(address)
        self.assert_state_outside_backups_works(address)

    def test_the_same_events_cause_the_same_webhooks_and_alerts(self):
        released = json.loads((self.fixture.directory / behavior.RECORDING).read_text())
        current = behavior.observe(self.fixture, released["root"])
        changes = behavior.changes(corrected(self.number, released["results"]), current)
        self.assertEqual(len(changes), 0, "\n" + "\n".join(changes))

    def test_backup_restores(self):
        self.fixture.restore("backup")
        address = self.drain()
        self.assert_pending_work_arrived()
        self.assert_repositories_work(address)


class OnlyFormat1:
    def test_conflict_for_a_pending_delivery_is_a_duplicate(self):
        self.fixture.load()
        site = self.site
        # The release did not record lost claims, so a 409 for a delivery that it left pending is a duplicate.
        self.drain(orders=409)
        self.assertEqual([row["status"] for row in site.cli("delivery list --endpoint orders")], ["published"])
        self.assertEqual(len(site.receiver.received("orders")), 1)


class SinceFormat2(SinceFormat1):
    def drain(self, **statuses):
        # The trash and the token's session have not expired when the server starts. The link's session has.
        tomorrow = "now() + interval '1 day'"
        self.site.sql(f"UPDATE repositories SET purge_after = {tomorrow} WHERE purge_after IS NOT NULL")
        self.site.sql(f"UPDATE dashboard_sessions SET expires_at = {tomorrow} WHERE token_id IS NOT NULL")
        return super().drain(**statuses)

    def repository_checks(self):
        return [*super().repository_checks(), self.assert_access_and_other_sources_continue]

    def assert_access_and_other_sources_continue(self, address):
        site = self.site
        self.assertIn("Authentication failed", site.attempt("git", "ls-remote", self.url(address, "expired")).stderr)
        site.run("git", "ls-remote", self.url(address, "expiring"))
        site.run("git", "ls-remote", f"http://{address}/sha256.git")

        before = self.clone(site.root / f"{scenario_2.WATCHED}.git", "watched")
        push = scenario_2.wait_for_push(site, scenario_2.push_to_forge(site, "main"))
        self.assert_continues(push, scenario_2.WATCHED, before)
        self.assertEqual(push["pusher"]["name"], "alice")

        before = self.clone(git_url(site, address, scenario_2.FOLLOWED, "admin"), "followed")
        after = site.push(site.root / "upstream.git", "main", "followed")
        self.assertEqual(scenario_2.notify_mirror(site, address, "another secret"), 401)
        self.assertEqual(scenario_2.notify_mirror(site, address), 202)
        self.assert_continues(scenario_2.wait_for_push(site, after), scenario_2.FOLLOWED, before)

        sessions = [site.credentials["session"], site.credentials["expired session"]]
        self.assertEqual([scenario_2.page_status(address, "audit", cookie) for cookie in sessions], [200, 303])

    def assert_state_outside_backups_works(self, address):
        self.site.cli(f"repo undelete {scenario_2.TRASHED}")
        url = git_url(self.site, address, scenario_2.TRASHED, "admin")
        before = self.clone(url, "undeleted")
        push = scenario_2.wait_for_push(self.site, self.site.push(url, "main", "undeleted"))
        self.assert_continues(push, scenario_2.TRASHED, before)

    def url(self, address, token):
        return git_url(self.site, address, "team/app", token)

    def clone(self, url, work):
        """Returns the tip of main."""
        self.site.run("git", "clone", url, work)
        return self.site.run("git", "-C", work, "rev-parse", "HEAD")

    def assert_continues(self, push, name, before):
        """The push directly follows the last one that the release knew, in the same repository."""
        sent = [json.loads(each["body"]) for each in self.expected["requests"] if each["endpoint"] == "rotating"]
        last = [each for each in sent if each.get("repository", {}).get("name") == name][-1]
        repository = {"id": last["repository"]["id"], "name": name}
        self.assert_contains(push, {"repository": repository, "before": before, "sequence": last["sequence"] + 1}, name)

    def test_encrypted_backup_restores(self):
        self.fixture.restore("encrypted-backup")
        for line in ("key status", "endpoint show template", f"repo remotes {scenario_2.FOLLOWED}"):
            self.assert_contains(self.site.cli(line), self.expected["listings"][line], line)


class SinceFormat3(SinceFormat2):
    # The fixture has the first three on purpose. The last one reports the years in which no server ran.
    known_problems = SinceFormat2.known_problems | {"refs_held", "build_missing", "forge_incomplete", "hooks_lost"}

    def repository_checks(self):
        return [
            *super().repository_checks(),
            self.assert_forges_are_followed,
            self.assert_relayed_ids_are_remembered,
            self.assert_builds_continue,
            self.assert_scopes_and_certificate_apply,
            self.assert_held_refs_can_be_sent,
        ]

    def assert_state_outside_backups_works(self, address):
        concurrently(
            partial(super().assert_state_outside_backups_works, address),
            partial(self.assert_receiver_reports_its_build, address),
            partial(self.assert_renames_are_remembered, address),
        )
        self.assert_lease_passes_on(address)

    def arrivals(self, endpoint, text):
        """Waits for a request that contains the text. Returns all that do."""
        received = self.site.receiver.received
        return wait_for(f"{text} at {endpoint}", lambda: [each for each in received(endpoint) if text in each["body"]])

    def assert_forges_are_followed(self, address):
        site = self.site
        for org in scenario_3.FORGES:
            name = f"{org}/app"
            before = self.clone(site.root / f"{name}.git", f"work-{name}")
            after = scenario_3.push_upstream(site, name)
            scenario_3.notify_push(site, address, name)
            self.assert_continues(scenario_2.wait_for_push(site, after), name, before)

        # These send their first push: one was empty, one was hidden from the token, and one is new.
        self.clone(site.root / "tea/hidden.git", "work-tea/hidden")
        commits = [scenario_3.push_upstream(site, name) for name in ("acme/empty", "tea/hidden")]
        site.receiver.forge.set_visible("tea/hidden", True)
        scenario_3.create_upstream(site, "tea/new")
        commits.append(site.run("git", "-C", "tea/new.git", "rev-parse", "main"))
        site.cli("forge sync tea")
        for name in ("acme/empty", "tea/hidden"):
            scenario_3.notify_push(site, address, name)
        for commit in commits:
            scenario_2.wait_for_push(site, commit)
        acme = site.cli("forge sync acme")
        self.assertEqual((acme["gone"], acme["excluded"]), (["acme/deleted"], 1))

    def assert_relayed_ids_are_remembered(self, address):
        site = self.site
        # GitHub lists both, and surehook had stored the first.
        self.assertEqual(set(site.receiver.forge.requested_redeliveries), {"missed"})
        for org in scenario_3.FORGES:
            self.assertEqual(scenario_3.send_pull_request(site, address, org, "forged", secret="wrong"), 401)
            for title, has_id in (("first", True), ("anonymous", False), ("newest", True)):
                self.assertEqual(scenario_3.send_pull_request(site, address, org, title, has_id), 202)
            # A duplicate would precede the newest in its lane.
            self.arrivals(f"relay-{org}", "newest")
            titles = [json.loads(request["body"])["title"] for request in self.arrivals(f"relay-{org}", f"{org}/app")]
            self.assertEqual(titles, ["first", "anonymous", *(["missed"] if org == "acme" else []), "newest"])

    def assert_builds_continue(self, address):
        site = self.site
        commits = {name: site.credentials[f"{name} commit"] for name in (*scenario_3.BUILDS, "missing", "dismissed")}
        history = scenario_3.status_api(site, address, "repos/ci/app/commits/passed/statuses")
        self.assertEqual([status["state"] for status in history], ["success", "pending"])
        self.assertIn("403", site.attempt("git", "ls-remote", git_url(site, address, "ci/app", "status")).stderr)
        self.assertRegex(site.attempt(*site.command(f"status {commits['passed']}")).stdout, r"builds +passed")

        # The upgrade was an outage, so the deadlines start again.
        scenario_3.wait_for_build(site, site.credentials["acme commit"], "finished")
        for branch, state in (*scenario_3.BUILDS.items(), ("missing", "missing"), ("dismissed", "dismissed")):
            scenario_3.wait_for_build(site, commits[branch], state)
        for name, branch in (("ci/app", "running"), ("ci/app", "awaited"), ("ci/silent", "missing")):
            status = scenario_3.report(site, address, name, commits[branch], "success")
            self.assertGreater(status["id"], history[0]["id"])
        unbuilt = scenario_3.push_hosted(site, address, "ci/silent", "unbuilt")
        for branch in ("running", "awaited", "missing"):
            scenario_3.wait_for_build(site, commits[branch], "finished")
        scenario_3.wait_for_build(site, unbuilt, "missing")

    def assert_scopes_and_certificate_apply(self, address):
        site = self.site
        for name in ("ci/modern", "future/app"):
            site.cli(f"repo create {name}")
        outside = scenario_3.push_hosted(site, address, "ci/reported", "outside")
        commits = {
            name: scenario_3.push_hosted(site, address, name, "new") for name in ("ci/modern", "future/app", "ci/app")
        }
        for commit in commits.values():
            self.arrivals("scoped", commit)
        self.assertEqual(site.cli(f"delivery list --endpoint scoped --commit {outside}"), [])
        self.assertEqual(self.arrivals("mutual", commits["ci/app"])[0]["client"], "client")

    def assert_held_refs_can_be_sent(self, _address):
        def sent():
            refs = [json.loads(request["body"]).get("ref") for request in self.site.receiver.received("healthy")]
            return sorted(ref for ref in refs if ref in scenario_3.HELD_TAGS)

        self.assertEqual(sent(), [])
        self.site.cli("repo confirm forge/migrated")
        wait_for("the held refs", lambda: len(sent()) >= len(scenario_3.HELD_TAGS))
        self.assertEqual(sent(), sorted(scenario_3.HELD_TAGS))

    def assert_receiver_reports_its_build(self, address):
        site = self.site
        commit = site.credentials["unreported commit"]
        inbox_address = scenario_3.start_reporting_receiver(site, f"http://{address}/api/v3")[1]
        site.wait_for_rows(1, f"commit_statuses WHERE sha = '{commit}' AND state = 'success'")
        status = scenario_3.status_api(site, address, f"repos/ci/reported/commits/{commit}/statuses")[0]
        self.assertTrue(status["target_url"].startswith(f"http://{inbox_address}/"), status)
        self.assertIn(f"built {commit}", http(status["target_url"])[1])

    def assert_renames_are_remembered(self, address):
        site = self.site
        site.run("git", "init", "--bare", "--template=", "forge/retired.git")
        self.arrivals("successor", scenario_3.push_upstream(site, "forge/retired"))

        scenario_3.push_hosted(site, address, "elsewhere/moved", "unnoticed")
        site.wait_for_rows(1, "alerts WHERE kind = 'endpoint_unmatched' AND name = 'scoped' AND resolved_at IS NULL")

        # The grant was made for the name, so it does not follow the repository.
        site.run("git", "ls-remote", git_url(site, address, "elsewhere/moved", "heir"))
        site.cli("repo rename elsewhere/moved elsewhere/again")
        self.assertNotEqual(
            site.attempt("git", "ls-remote", git_url(site, address, "elsewhere/again", "heir")).returncode, 0
        )

    def assert_lease_passes_on(self, address):
        site = self.site
        self.assertEqual(site.sql("SELECT epoch FROM storage_leases"), "2")
        standby = site.start(SERVE)[1]
        self.assertEqual([http(f"http://{each}/readyz/git")[0] for each in (address, standby)], [200, 503])
        site.stop(self.server)
        wait_for("the takeover", lambda: http(f"http://{standby}/readyz/git")[0] == 200)
        scenario_2.wait_for_push(site, scenario_3.push_hosted(site, standby, "ci/app", "new"))

    def test_exported_manifest_applies(self):
        self.fixture.load()
        self.fixture.start_receiver()
        site = self.site
        self.assertEqual(site.cli("apply -f exported.toml --prune")["changes"], [])
        site.cli("endpoint set scoped --repo team/app --timeout 1s")
        site.cli("forge set acme --exclude other")
        changed = {change["name"] for change in site.cli("apply -f exported.toml")["changes"]}
        self.assertEqual(changed, {"scoped", "acme"})
        self.assertEqual(site.cli("apply -f exported.toml --prune")["changes"], [])
        released = self.expected["listings"]["endpoint show scoped"]
        for field in ("repositories", "timeout_ms"):
            self.assertEqual(site.cli("endpoint show scoped")[field], released[field])


class SinceFormat4(SinceFormat3):
    def repository_checks(self):
        return [*super().repository_checks(), self.assert_pull_requests_continue]

    def assert_forges_are_followed(self, address):
        # Only the stored webhook shows that the branch of this repository was pushed, and is not old history.
        self.site.receiver.forge.set_visible(scenario_4.INVISIBLE, True)
        super().assert_forges_are_followed(address)
        scenario_2.wait_for_push(self.site, self.site.credentials["invisible commit"])

    def assert_pull_requests_continue(self, address):
        site, name = self.site, scenario_4.REVIEWED
        scenario_4.report_check_run(site, address, scenario_4.OPEN_HEAD)
        scenario_3.wait_for_build(site, scenario_4.OPEN_HEAD, "finished")

        outdated, newest = "c" * 40, "d" * 40
        scenario_4.change_pull_request(site, address, name, "synchronize", 1, outdated, "2001-01-01T00:00:00Z")
        scenario_4.change_pull_request(site, address, name, "synchronize", 1, newest)
        # The outdated one would precede the newest in its lane.
        self.arrivals("reviews", newest)
        self.assertEqual([each for each in site.receiver.received("reviews") if outdated in each["body"]], [])


class SinceFormat5(SinceFormat4):
    def repository_checks(self):
        return [*super().repository_checks(), self.assert_app_is_followed, self.assert_owners_continue]

    def assert_app_is_followed(self, _address):
        name = scenario_5.INSTALLED
        before = self.clone(self.site.root / f"{name}.git", f"work-{name}")
        self.assert_continues(scenario_5.push_installed(self.site), name, before)

    def assert_owners_continue(self, address):
        site = self.site
        _, endpoints = scenario_5.read_as_owner(site, address, "endpoints")
        self.assertEqual([each["name"] for each in endpoints["items"]], ["customer"])
        self.assertIsNotNone(site.cli("endpoint show departed")["disabled_at"])
        # The first has a stored idempotency key.
        for number in (1, 3):
            scenario_5.publish(site, "customer", number)
        self.arrivals("customer", "3")
        self.assertEqual([json.loads(each["body"])["order"] for each in site.receiver.received("customer")], [2, 3])


class Format1(OnlyFormat1, SinceFormat1, unittest.TestCase):
    number = 1


class Format2(SinceFormat2, unittest.TestCase):
    number = 2


class Format3(SinceFormat3, unittest.TestCase):
    number = 3


class Format4(SinceFormat4, unittest.TestCase):
    number = 4


class Format5(SinceFormat5, unittest.TestCase):
    number = 5


class Formats(unittest.TestCase):
    def test_every_recorded_format_is_checked(self):
        self.assertEqual([case.number for case in (Format1, Format2, Format3, Format4, Format5)], formats.numbers())
