"""The upgrade gate: the binary in SUREHOOK_BINARY opens the release's data and keeps the release's interface."""

import base64
import hmac
import json
import os
import shutil
import unittest

import interface
import scenario
from installation import DATABASES, Installation, http, wait_for
from scenario import FIXTURE

EXPECTED = json.loads((FIXTURE / "expected.json").read_text())
# Text for people, and values that depend on the current time.
UNSTABLE_FIELDS = {"as_of", "explanation", "next", "what_to_do", "runbook"}


class UpgradeTest(unittest.TestCase):
    maxDiff = None

    def setUp(self):
        self.site = self.enterContext(Installation(os.environ["SUREHOOK_BINARY"]))

    def unpack(self, *members):
        self.site.run("tar", "--no-same-owner", "-xzf", FIXTURE / "installation.tar.gz", *members)
        shutil.copy(FIXTURE / "surehook.toml", self.site.root)

    def load(self):
        """Sets up the release's installation. The current binary has not opened it yet."""
        self.unpack()
        for database in DATABASES:
            self.site.sql((self.site.root / f"{database}.sql").read_text(), database)
        self.relocate()
        self.move_column("inbox_builds", "folder", "inbox")

    def moved(self, text):
        return text.replace(EXPECTED["root"], str(self.site.root))

    def move_column(self, table, column, database="surehook"):
        value = f"replace(convert_from({column}, 'UTF8'), '{EXPECTED['root']}', '{self.site.root}')"
        self.site.sql(f"UPDATE {table} SET {column} = convert_to({value}, 'UTF8')", database)

    def relocate(self):
        self.move_column("repositories", "path")
        self.move_column("storages", "root")
        hook = self.site.root / "imported.git/hooks/post-receive"
        hook.write_text(self.moved(hook.read_text()))

    def drain(self, **statuses):
        self.site.sql(f"UPDATE endpoints SET url = '{self.site.receiver.url}/' || name")
        _, address = scenario.drain(self.site, **statuses)
        self.assertNotIn("no partition of relation", (self.site.root / "log").read_text())
        return address

    def assert_contains(self, actual, expected, path):
        """Equality, except that objects may have gained fields."""
        if isinstance(expected, dict):
            for name in expected.keys() - UNSTABLE_FIELDS:
                self.assertIn(name, actual, path)
                self.assert_contains(actual[name], expected[name], f"{path}.{name}")
        elif isinstance(expected, list):
            self.assertEqual(len(actual), len(expected), path)
            for pair in zip(actual, expected, strict=True):
                self.assert_contains(*pair, f"{path}[]")
        else:
            with self.subTest(path):
                self.assertEqual(actual, self.moved(expected) if isinstance(expected, str) else expected)

    def assert_pending_work_arrived(self):
        def lanes(requests):
            found = {}
            for request in requests:
                headers, body = request["headers"], json.loads(request["body"])
                sent = [headers["x-webhook-id"], headers.get("x-team")]
                # The release stored no bytes for the push that it had not captured.
                uncaptured = body.get("ref") == "refs/heads/uncaptured"
                sent += [body["after"], body["sequence"]] if uncaptured else [request["body"], headers["x-signature"]]
                if request["endpoint"] not in ("alerts", "pager"):
                    found.setdefault((request["endpoint"], body.get("repository", {}).get("name")), []).append(sent)
            return found

        self.assertEqual(lanes(self.site.receiver.requests), lanes(EXPECTED["requests"]))
        for request in self.site.receiver.received("rotating"):
            headers = request["headers"]
            signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.{request['body']}".encode()
            for secret in (scenario.SECRET, scenario.NEXT_SECRET):
                signature = base64.b64encode(hmac.digest(secret.encode(), signed, "sha256")).decode()
                self.assertIn(f"v1,{signature}", headers["webhook-signature"].split())

    def assert_repositories_work(self, address):
        site = self.site
        urls = {note: f"http://ci:{token}@{address}/team/app.git" for note, token in EXPECTED["tokens"].items()}
        site.run("git", "clone", urls["read"], "work")
        site.run("git", "-C", "work", "fsck", "--full")
        site.run("git", "ls-remote", urls["admin"].replace("team/app", "sha256"))
        self.assertIn("Authentication failed", site.attempt("git", "ls-remote", urls["revoked"]).stderr)
        self.assertIn("403", site.attempt("git", "-C", "work", "push", urls["read"], "HEAD:denied").stderr)
        before = site.run("git", "-C", "work", "rev-parse", "HEAD")
        after = site.push(urls["push"], "main")
        request = wait_for("a new push", lambda: [r for r in site.receiver.received("late") if after in r["body"]])[0]
        self.assert_contains(json.loads(request["body"]), {"before": before, "after": after, "sequence": 4}, "push")

    def test_migrations_keep_every_row(self):
        self.load()
        selects = """
            SELECT format('SELECT %L, row(%s)::text FROM %I;', relname, string_agg(quote_ident(attname), ','), relname)
              FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
             WHERE relnamespace = 'public'::regnamespace AND relkind = 'r' GROUP BY relname"""
        queries = {database: self.site.sql(selects, database) for database in DATABASES}

        def rows():
            return {row for database, query in queries.items() for row in self.site.sql(query, database).splitlines()}

        before = rows()
        for line, expected in EXPECTED["listings"].items():
            self.assert_contains(self.site.cli(line), expected, line)
        self.assertEqual(before - rows(), set())

    def test_data_steps(self):
        self.load()
        site = self.site
        forge_ids = {site.cli(f"repo show {name}")["forge_id"] for name in ("team/app", "sha256", "imported")}
        self.assertEqual(len(forge_ids - {None}), 3)

        pushes = [event for event in site.cli("event list --repo team/app") if event["commit"]]
        self.assertTrue(pushes)
        for push in pushes:
            self.assertIn(push, site.cli(f"event list --commit {push['commit'][:7]}"))
            self.assertIn(push, site.cli(f"event list --ref {push['ref']}"))
        letter = site.cli("dlq list")[0]
        self.assertIn(letter, site.cli(f"dlq list --cause http_{letter['last_status_code']}"))
        self.assertIn(letter["delivery_id"], [row["delivery_id"] for row in site.cli("delivery list --state failed")])

        # The release did not record lost claims, so a 409 for a delivery that it left pending is a duplicate.
        self.drain(orders=409)
        self.assertEqual([row["status"] for row in site.cli("delivery list --endpoint orders")], ["published"])
        self.assertEqual(len(site.receiver.received("orders")), 1)

    def test_pending_work_arrives_with_the_same_ids_and_bytes(self):
        self.load()
        address = self.drain()
        self.assert_pending_work_arrived()
        self.assert_repositories_work(address)

    def test_doctor_and_backup_accept_the_upgraded_installation(self):
        self.load()
        self.drain()
        findings = json.loads(self.site.attempt(*self.site.command("doctor --json")).stdout)["findings"]
        failed = {finding["check"] for finding in findings if finding["result"] == "fail"}
        # The alerts about the fixture's dead letters and old deliveries may not have resolved yet.
        self.assertEqual(failed - {"oldest_pending", "dead_letters"}, set())
        released = json.loads((self.site.root / "backup/backup.json").read_text())
        self.assertEqual(self.site.cli("backup upgraded")["repositories"], released["repositories"])

    def test_backup_restores(self):
        self.unpack("backup", "imported.git")
        self.site.cli("restore backup")
        self.relocate()
        address = self.drain()
        self.assert_pending_work_arrived()
        self.assert_repositories_work(address)

    def test_receiver_remembers_its_builds(self):
        self.load()
        site = self.site
        address = site.start(*scenario.RECEIVE)[1]
        row = site.sql(
            "SELECT webhook_id, after_sha, encode(payload, 'hex') FROM inbox_builds WHERE build_id = 1", "inbox"
        )
        webhook_id, commit, payload = row.split("|")
        body = bytes.fromhex(payload)
        signature = hmac.digest(scenario.SECRET.encode(), body, "sha256").hex()
        headers = {"Content-Type": "application/json", "X-Webhook-Id": webhook_id, "X-Signature": signature}
        self.assertEqual(http(f"http://{address}/", body, headers)[0], 409)
        self.assertIn(f"built {commit}", site.run(*site.command("receive log 1")))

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
        site = self.site
        tokens = scenario.populate(site)
        scenario.inspect(site)
        current = interface.describe(site, scenario.operate(site, tokens, *scenario.drain(site)))
        released = (FIXTURE / "interface.txt").read_text().splitlines()
        self.assertEqual([line for line in released if not interface.is_still_available(site, line, current)], [])
