"""The upgrade gate: the binary in SUREHOOK_BINARY opens each release's data, and treats it as that release did."""

import json
import re
import unittest
from collections.abc import Callable
from functools import partial
from typing import Any

import formats
import scenario_2
import scenario_3
import scenario_4
import scenario_5
import scenario_6
import scenario_7
import scenario_8
import scenario_9
import scenario_10
import scenario_11
import scenario_12
from base_checks import SIGNATURE_HEADERS, STABLE_HEADERS, SinceFormat1
from installation import concurrently, http, wait_for
from scenario import SERVE
from scenario_1 import git_url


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
            self.assert_listing_is_the_same(line)


class SinceFormat3(SinceFormat2):
    # The fixture has these on purpose.
    known_problems = SinceFormat2.known_problems | {"refs_held", "build_missing", "forge_incomplete"}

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
        self.site.cli("repo confirm forge/migrated --send")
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

    def follow_the_errors_of_apply(self, manifest):
        """Deletes the removed keys, and then adds the values that the upgrade has set, as the errors advise."""
        for _ in range(2):
            errors = self.site.attempt(*self.site.command(f"apply -f {manifest.name} --dry-run")).stderr
            lines = manifest.read_text().split("\n")
            for number in re.findall(r"line (\d+): .* removed this setting\. Delete the line", errors):
                lines[int(number) - 1] = ""
            for number, setting in re.findall(r"line (\d+): .* To keep it, add (\w+ = [^,]+),", errors):
                lines[int(number) - 1] += f"\n{setting}"
            manifest.write_text("\n".join(lines))

    def test_exported_manifest_applies(self):
        self.fixture.load()
        self.site.migrate()
        self.fixture.start_receiver()
        site = self.site
        self.follow_the_errors_of_apply(site.root / "exported.toml")
        self.assertEqual(site.cli("apply -f exported.toml --prune")["changes"], [])
        # It keeps its globs, because a new one would need event types.
        site.cli("endpoint set scoped --repo team/app --repo ci/mo* --repo {acme,tea}/* --timeout 1s")
        site.cli("forge set acme --exclude other")
        changed = {change["name"] for change in site.cli("apply -f exported.toml")["changes"]}
        self.assertEqual(changed, {"scoped", "acme"})
        self.assertEqual(site.cli("apply -f exported.toml --prune")["changes"], [])
        released = self.listings["endpoint show scoped"]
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
    # The fixture's endpoints have one secret, whatever their owners.
    known_problems = SinceFormat4.known_problems | {"shared secret"}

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


class SinceFormat6(SinceFormat5):
    def repository_checks(self):
        added = [self.assert_withheld_build_is_rescued, self.assert_report_is_passed_on, self.assert_owners_are_erased]
        return [*super().repository_checks(), *added]

    def assert_withheld_build_is_rescued(self, address):
        site, commit = self.site, self.site.credentials["withheld commit"]
        site.cli("endpoint set reserve --expect-within 1s")
        self.arrivals("reserve", commit)
        scenario_3.report(site, address, scenario_6.WITHHELD, commit, "success")
        site.wait_for_rows(3, f"expected_builds WHERE commit_sha = '{commit}' AND state = 'finished'")
        self.assertEqual([len(site.receiver.received(name)) for name in ("rescuer", "reserve")], [1, 1])

    def assert_report_is_passed_on(self, _address):
        commit = self.site.credentials["reported commit"]
        [request] = self.arrivals("verbatim", commit)
        self.assertEqual(json.loads(request["body"]), scenario_6.push_body(self.site, "uncaptured", "0" * 40, commit))

    def assert_owners_are_erased(self, _address):
        erased = self.site.sql("SELECT aggregate_id FROM outbox_events WHERE is_erased ORDER BY 1")
        self.assertEqual(erased.split(), ["forgotten/1", "parting/1"])


class SinceFormat7(SinceFormat6):
    def repository_checks(self):
        added = [
            self.assert_usual_builds_continue,
            self.assert_selection_applies,
            self.assert_catch_up_sends_the_missed_event,
        ]
        return [*super().repository_checks(), *added]

    def assert_usual_builds_continue(self, address):
        site, name = self.site, scenario_7.USUAL
        self.clone(git_url(site, address, name, "admin"), f"work-{name}")
        unbuilt = scenario_3.push_hosted(site, address, name, "main")
        unconfirmed = site.credentials["unconfirmed commit"]
        scenario_3.report(site, address, name, unconfirmed, "success")
        scenario_7.wait_for_build(site, "usual", unbuilt, "missing")
        scenario_7.wait_for_build(site, "usual", unconfirmed, "finished")
        self.assertEqual(site.receiver.received("cautious"), [])

    def assert_selection_applies(self, _address):
        for name in ("selective/app-new", "selective/new"):
            scenario_3.create_upstream(self.site, name)
        self.site.cli("forge sync selective")
        followed = self.site.sql("SELECT name FROM repositories WHERE name LIKE 'selective/%' ORDER BY 1")
        self.assertEqual(followed.split(), [scenario_7.INCLUDED, "selective/app-new"])

    def assert_catch_up_sends_the_missed_event(self, _address):
        self.site.cli("endpoint resume lapsed --catch-up")
        # The missed event is older than the years without partitions.
        self.arrivals("lapsed", "2")


class SinceFormat8(SinceFormat7):
    def repository_checks(self):
        return [*super().repository_checks(), self.assert_documentation_needs_a_build]

    def assert_documentation_needs_a_build(self, address):
        site, name = self.site, scenario_8.DOCUMENTED
        self.clone(git_url(site, address, name, "admin"), f"work-{name}")
        scenario_7.wait_for_build(site, "documented", scenario_8.push_documentation(site, address), "missing")


class SinceFormat9(SinceFormat8):
    def repository_checks(self):
        added = [
            self.assert_excuses_continue,
            self.assert_old_letters_need_no_force,
            self.assert_shared_pushes_continue,
        ]
        return [*super().repository_checks(), *added]

    def assert_excuses_continue(self, address):
        site, name = self.site, scenario_9.EXCUSED
        self.clone(git_url(site, address, name, "admin"), f"work-{name}")
        site.cli(f"build dismiss {site.credentials['unexcused commit']} --remember")
        for file, state in (("VERSION", "dismissed"), ("settings.toml", "dismissed"), ("main.txt", "missing")):
            scenario_7.wait_for_build(site, "excusing", scenario_9.push_file(site, address, file), state)

    def assert_old_letters_need_no_force(self, _address):
        """The release took the field `ref` of an application's event for that of a push, and stored a summary of it."""
        for letter in self.site.cli("dlq list --endpoint releases"):
            self.site.cli(f"dlq replay {letter['delivery_id']}")

    def assert_shared_pushes_continue(self, _address):
        site, name = self.site, scenario_9.SHARED
        before = self.clone(site.root / f"{name}.git", f"work-{name}")
        self.assert_continues(scenario_2.wait_for_push(site, scenario_3.push_upstream(site, name)), name, before)


class SinceFormat10(SinceFormat9):
    # The fixture has this on purpose.
    known_problems = SinceFormat9.known_problems | {"workflow_stopped"}

    def repository_checks(self) -> list[Callable[[str], None]]:
        added = [self.assert_renderings_are_sent_again, self.assert_build_record_continues, self.assert_run_facts_apply]
        return [*super().repository_checks(), *added]

    def assert_pending_work_arrived(self) -> None:
        super().assert_pending_work_arrived()
        self.assert_arrives_again(self.site.credentials["follow-up request"])

    def assert_arrives_again(self, released: dict[str, Any]) -> None:
        """The request that the release sent before its data was stored arrives with the same id, path and bytes."""

        def summary(request: dict[str, Any]) -> list[str | None]:
            return [request["path"], request["body"], *map(request["headers"].get, STABLE_HEADERS + SIGNATURE_HEADERS)]

        def copies() -> list[dict[str, Any]]:
            requests = self.site.receiver.received(released["endpoint"])
            return [each for each in requests if each["headers"]["x-webhook-id"] == webhook_id]

        webhook_id = released["headers"]["x-webhook-id"]
        self.assertEqual(list(map(summary, wait_for(f"the webhook {webhook_id}", copies))), [summary(released)])

    def assert_renderings_are_sent_again(self, _address: str) -> None:
        for name in scenario_10.RENDERING:
            for command, kind in (("dlq replay", "rejected"), ("delivery redeliver", "published")):
                released = self.site.credentials[f"{name} {kind} request"]
                self.site.cli(f"{command} {released['headers']['x-webhook-id']}")
                self.assert_arrives_again(released)

    def assert_build_record_continues(self, address: str) -> None:
        site = self.site
        problems = {problem["kind"] for problem in site.cli("endpoint show workflows")["problems"]}
        self.assertLessEqual({"workflow_stopped", "build_missing"}, problems)

        # A stored page names this build, so the chat gets its end.
        missed = site.credentials["unrecognized commit"]
        self.assertIn(scenario_10.UNRECOGNIZED, site.cli(f"build dismiss {missed} --remember")["remembered"])
        scenario_10.wait_without_pause(site, scenario_10.pages_with(missed, "not_built"))
        self.arrivals("chat", missed[:7])

        # The accepted context proves a build, although the record has a usual CI server.
        self.clone(git_url(site, address, scenario_10.WORKFLOWS, "admin"), f"work-{scenario_10.WORKFLOWS}")
        built = scenario_10.push_and_report(site, address, scenario_10.ACCEPTED)
        scenario_7.wait_for_build(site, "workflows", built, "finished")

        self.assertEqual(site.cli("build dismiss --endpoint workflows --stopped")["accepted_repositories"], 1)
        site.wait_for_rows(0, scenario_10.STOP_ALERT)
        counted = "SELECT sum(builds) = (SELECT count(started_at) FROM expected_builds) FROM seen_build_counts"
        self.assertEqual(site.sql(counted), "t")

    def assert_run_facts_apply(self, _address: str) -> None:
        """The run has a result, and is still no build."""
        [build] = self.site.cli(f"build list --repo {scenario_10.UNSTARTED}")
        self.assertEqual((build["commit"], build["state"]), (self.site.credentials["unstarted commit"], "missing"))


class SinceFormat11(SinceFormat10):
    def repository_checks(self) -> list[Callable[[str], None]]:
        added = [self.assert_plain_checks_continue, self.assert_unbuilt_head_is_kept, self.assert_keys_are_remembered]
        return [*super().repository_checks(), *added]

    def assert_plain_checks_continue(self, address: str) -> None:
        site, name = self.site, scenario_11.PLAIN
        self.clone(git_url(site, address, name, "admin"), f"work-{name}")
        commit = scenario_3.push_hosted(site, address, name, "main")
        self.arrivals("expecting", commit)
        scenario_3.report(site, address, name, commit, "success")
        for endpoint in scenario_11.CHECKING:
            scenario_7.wait_for_build(site, endpoint, commit, "finished")

    def assert_unbuilt_head_is_kept(self, _address: str) -> None:
        self.assertEqual(self.site.cli(f"build dismiss {self.site.credentials['unbuilt head']}")["dismissed"], 1)

    def assert_keys_are_remembered(self, _address: str) -> None:
        self.assertEqual(scenario_11.publish_note(self.site, 1), self.site.credentials["noted event"])
        # A duplicate would precede this event in its lane.
        scenario_11.publish_note(self.site, 3)
        self.arrivals("trusting-url", '"3')
        texts = [json.loads(each["body"])["text"] for each in self.site.receiver.received("trusting-url")]
        self.assertEqual([text[0] for text in texts], ["2", "3"])

    def assert_state_outside_backups_works(self, address: str) -> None:
        super().assert_state_outside_backups_works(address)
        # New partitions follow their table's grant, and the grant on a single partition stays alone.
        is_readable = f"has_table_privilege('{scenario_11.READER}', inhrelid, 'SELECT')"
        partitions = "SELECT count(*) FROM pg_inherits WHERE inhparent"
        self.assertEqual(self.site.sql(f"{partitions} = 'outbox_attempts'::regclass AND NOT {is_readable}"), "0")
        self.assertEqual(self.site.sql(f"{partitions} = 'outbox_deliveries'::regclass AND {is_readable}"), "1")


class SinceFormat12(SinceFormat11):
    # The fixture has this on purpose.
    known_problems = SinceFormat11.known_problems | {"deployment_held"}

    def repository_checks(self) -> list[Callable[[str], None]]:
        added = [
            self.assert_branch_deployments_continue,
            self.assert_tag_deployments_continue,
            self.assert_held_deployment_can_pass,
            self.assert_customer_manages_its_endpoints,
            self.assert_view_grant_shows_no_code,
        ]
        return [*super().repository_checks(), *added]

    def assert_branch_deployments_continue(self, address: str) -> None:
        site, name = self.site, scenario_12.DEPLOYED
        good, failed, building = (site.credentials[f"{kind} commit"] for kind in ("good", "failed", "building"))
        deployed = {each["ref"]: each["commit"] for each in site.cli("endpoint show production")["deployed_refs"]}
        self.assertEqual(deployed, {"refs/heads/main": good, "refs/heads/failing": None, "refs/heads/building": None})

        # A rerun of the commit that was rolled back does not deploy it again.
        scenario_3.report(site, address, name, site.credentials["bad commit"], "success")
        for commit in (failed, building):
            scenario_3.report(site, address, name, commit, "success")
            scenario_12.wait_for_deployment(site, "production", commit)

        self.clone(git_url(site, address, name, "admin"), f"work-{name}")
        fixed = scenario_12.push_and_report(site, address, "main", "success")
        for hook in ("production", "staging"):
            scenario_12.wait_for_deployment(site, hook, fixed)
        scenario_12.roll_back(site, "production", good)
        scenario_12.wait_for_deployment(site, "production", good)

        self.assertEqual(scenario_12.deployed_commits(site, "production"), [failed, building, fixed, good])
        self.assertEqual(scenario_12.deployed_commits(site, "staging"), [site.credentials["develop commit"], fixed])

    def assert_tag_deployments_continue(self, address: str) -> None:
        site = self.site
        lower = scenario_12.push_passing_tag(site, address, "v1.2.0")
        scenario_12.wait_for_decision(site, "publishing", lower, "superseded")
        # This hook was rolled back to v1.0.0, so v2.0.0 holds nothing back there.
        scenario_12.wait_for_deployment(site, "packaging", lower)
        higher = scenario_12.push_passing_tag(site, address, "v2.1.0")
        for hook in ("publishing", "packaging"):
            scenario_12.wait_for_deployment(site, hook, higher)
        self.assertEqual(scenario_12.deployed_commits(site, "publishing"), [higher])
        self.assertEqual(scenario_12.deployed_commits(site, "packaging")[0], site.credentials["v1.0.0 commit"])

    def assert_held_deployment_can_pass(self, address: str) -> None:
        site, commit = self.site, self.site.credentials["preview commit"]
        self.assertEqual(scenario_12.deployed_commits(site, "preview"), [])
        scenario_3.report(site, address, scenario_12.RELEASED, commit, "success")
        scenario_12.wait_for_deployment(site, "preview", commit)
        site.wait_for_rows(0, scenario_12.HELD_ALERT)

    def assert_customer_manages_its_endpoints(self, address: str) -> None:
        site, refused = self.site, self.site.credentials["refused order request"]
        scenario_12.change_as_customer(site, address, f"deliveries/{refused['headers']['x-webhook-id']}/redeliver")
        self.assert_arrives_again(refused)
        [repeated] = self.arrivals(scenario_12.CUSTOMER, refused["body"])
        for header in ("x-event-time", "x-event-order"):
            self.assertEqual(repeated["headers"][header], refused["headers"][header])

        # The token keeps its event types and its owner.
        def status_of_adding(event_type: str) -> int:
            body = {"name": "added", "settings": scenario_12.OWN_SETTINGS | {"event_types": [event_type]}}
            return scenario_12.post_as_customer(site, address, "endpoints", body)[0]

        self.assertEqual([status_of_adding("invoice.never"), status_of_adding("order.never")], [403, 201])
        self.assertEqual(scenario_12.post_as_customer(site, address, "endpoints/customer/pause")[0], 404)

        # The rotation's day has passed.
        own = f"endpoint show {site.credentials['own endpoint']}"
        wait_for("the end of the rotation", lambda: not site.cli(own)["rotating_secret"])

    def assert_view_grant_shows_no_code(self, address: str) -> None:
        site, name = self.site, scenario_12.DEPLOYED
        headers = {"Authorization": f"Bearer {site.credentials['viewing']}"}
        status, body, _ = http(f"http://{address}/api/v1/events?repository={name}", headers=headers)
        self.assertEqual(status, 200, body)
        self.assertIn(site.credentials["good commit"], body)
        self.assertNotEqual(site.attempt("git", "ls-remote", git_url(site, address, name, "viewing")).returncode, 0)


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


class Format6(SinceFormat6, unittest.TestCase):
    number = 6


class Format7(SinceFormat7, unittest.TestCase):
    number = 7


class Format8(SinceFormat8, unittest.TestCase):
    number = 8


class Format9(SinceFormat9, unittest.TestCase):
    number = 9


class Format10(SinceFormat10, unittest.TestCase):
    number = 10


class Format11(SinceFormat11, unittest.TestCase):
    number = 11


class Format12(SinceFormat12, unittest.TestCase):
    number = 12


FORMATS = (Format1, Format2, Format3, Format4, Format5, Format6, Format7, Format8, Format9, Format10)
FORMATS += (Format11, Format12)
# Both compare every row. The first also compares the listings, each of which starts the binary.
ROWS_AND_LISTINGS, ROWS = "test_migrations_keep_every_row", "check_rows_survive"
DATA_CHECKS = (ROWS, "check_stored_data_survives", "check_backup_data_survives")


class Formats(unittest.TestCase):
    def test_every_recorded_format_is_checked(self):
        self.assertEqual([case.number for case in FORMATS], formats.numbers())


def standard_tests(number: int) -> unittest.TestSuite:
    """The newest format whole, the oldest without its listings, and the data of those between."""
    case, loader = FORMATS[number - 1], unittest.defaultTestLoader
    if case is FORMATS[-1]:
        return unittest.TestSuite(map(loader.loadTestsFromTestCase, (Formats, case)))

    names = DATA_CHECKS
    if case is FORMATS[0]:
        names = [ROWS if name == ROWS_AND_LISTINGS else name for name in loader.getTestCaseNames(case)]
    return unittest.TestSuite(map(case, names))


def long_tests(number: int) -> unittest.TestSuite:
    """The tests of an earlier format that `standard_tests` leaves out or shortens."""
    case = FORMATS[number - 1]
    names = [ROWS_AND_LISTINGS] if case is FORMATS[0] else unittest.defaultTestLoader.getTestCaseNames(case)
    return unittest.TestSuite(map(case, names))


def load_tests(_loader, _tests, _pattern):
    """With `python3 -m unittest`, the standard tests of all formats run in one process."""
    return unittest.TestSuite(standard_tests(case.number) for case in FORMATS)
