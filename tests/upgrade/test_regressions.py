"""The binary in SUREHOOK_BINARY handles the cases that once worked and that a release broke. No recording has them."""

import hmac
import itertools
import json
import os
import shutil
import unittest

import forge
import formats
import scenario_3
from forks import GitlabWithFork
from installation import Installation, wait_for
from scenario import SERVE
from scenario_1 import SECRET, add_endpoint
from scenario_2 import wait_for_push

REPOSITORY = "ci/app"
# Root can give files to this group, which has no name.
UNKNOWN_GROUP = 54_320


class WithServer(unittest.TestCase):
    def setUp(self) -> None:
        site = self.site = self.enterContext(Installation(os.environ["SUREHOOK_BINARY"]))
        site.start_receiver()
        shutil.copy(formats.CONFIG, site.root)
        self.address = site.start(SERVE)[1]

    def wait_for_result(self, commit: str) -> tuple[int, str]:
        """The exit code and the result of `status --wait`."""
        status = self.site.attempt(*self.site.command(f"status {commit} --wait --timeout 1m --json"))
        return status.returncode, json.loads(status.stdout)["result"]


class UsualBuildsOfAnyContext(WithServer):
    """No other endpoint gets the pushes. One that expects no status would show every failure, and hide a fault."""

    def setUp(self) -> None:
        super().setUp()
        site = self.site
        site.cli(f"repo create {REPOSITORY}")
        for name, grant in (("admin", "--admin"), ("status", "--status ci/*")):
            site.credentials[name] = site.cli(f"token create {grant}")["token"]

        add_endpoint(site, "alerts", "--alerts")
        add_endpoint(site, "ci", f"--repo {REPOSITORY} --expect-status * --expect-builds usual --expect-within 1h")
        site.wait_for_rows(1, "build_checks WHERE cardinality(endpoint_ids) = 1")

    def push_and_report(self, states: dict[str, str]) -> str:
        """Pushes a commit to main, and reports the state of each context. Returns the commit."""
        commit = scenario_3.push_hosted(self.site, self.address, REPOSITORY, "main")
        self.site.wait_for_rows(1, f"expected_builds WHERE commit_sha = '{commit}'")
        for context, state in states.items():
            status = {"context": context, "state": state}
            scenario_3.status_api(self.site, self.address, f"repos/{REPOSITORY}/statuses/{commit}", status)
        return commit

    def test_a_failed_check_fails_the_build_whatever_its_name(self) -> None:
        self.assertEqual(self.wait_for_result(self.push_and_report({"test": "success"})), (0, "success"))

        for context in ("lint", "security/snyk", "e2e-preview"):
            with self.subTest(context):
                commit = self.push_and_report({"test": "success", context: "failure"})
                self.assertEqual(self.wait_for_result(commit), (1, "failure"))

    def test_a_lost_build_alerts_although_the_only_context_has_the_word_of_a_bot(self) -> None:
        site = self.site
        self.push_and_report({"AWS CodeBuild eu-west-1 (cla-service)": "success"})
        site.wait_for_rows(1, "(SELECT DISTINCT context FROM build_precedents) AS learned")

        site.cli("endpoint set ci --expect-within 1s")
        lost = self.push_and_report({})
        site.wait_for_rows(0, "expected_builds WHERE state = 'expected'")
        missing = site.cli("build list --state missing")
        self.assertEqual([build["commit"] for build in missing], [lost])

        page = json.loads(wait_for("the page", lambda: site.receiver.received("alerts"))[0]["body"])
        self.assertEqual((page["kind"], page["name"]), ("build_missing", "ci"))


class MergeRequestsFromForks(WithServer):
    """The endpoint `chat` expects no build. It would pass the gate alone if `ci` merely stopped counting."""

    def setUp(self) -> None:
        super().setUp()
        site = self.site
        site.receiver.forge = GitlabWithFork(site.root)
        scenario_3.create_upstream(site, "lab/app")
        (site.root / "forge-token").write_text(forge.TOKEN)
        added = site.cli(f"forge add lab --kind gitlab --org lab --url {site.receiver.url} --token-file forge-token")
        site.credentials["lab hook id"] = added["hook_url"].rpartition("/")[2]
        site.credentials["lab hook secret"] = added["hook_secret"]
        # A webhook that precedes the mirror names no repository, and so expects no build.
        site.wait_for_rows(1, "repository_refs")

        events = "--repo lab/* --format gitlab --event-type pull_request"
        add_endpoint(site, "chat", events)
        add_endpoint(site, "ci", f"{events} --expect-status jenkins/* --expect-within 1s")
        site.wait_for_rows(1, "build_checks WHERE cardinality(endpoint_ids) = 1")

    def open_merge_request(self, head: str, state_in_fork: str) -> None:
        """Returns when the deadline check has decided its build."""
        site = self.site
        project = scenario_3.subject(site, "lab/app")
        fields = site.receiver.forge.open_merge_request(project["project"]["id"], head, "jenkins/test", state_in_fork)
        attributes = fields | {"action": "open", "last_commit": {"id": head}}
        body = {"object_kind": "merge_request", "object_attributes": attributes, **project}
        self.assertEqual(scenario_3.send_hook(site, self.address, "lab", "Merge Request Hook", head, body), 202)
        site.wait_for_rows(1, f"expected_builds WHERE commit_sha = '{head}' AND state <> 'expected'")

    def test_a_pipeline_that_passes_in_the_fork_spares_the_page_but_fails_the_gate(self) -> None:
        head = "a" * 40
        self.open_merge_request(head, "success")

        self.assertEqual(self.wait_for_result(head), (1, "failure"))
        self.assertEqual(self.site.cli("build list --state missing"), [])

    def test_a_pipeline_that_fails_in_the_fork_does_not_fail_the_build_of_the_project(self) -> None:
        head = "b" * 40
        with self.site.receiver.forge.edit() as state:
            state["statuses"][head] = [{"id": 1, "name": "jenkins/test", "status": "success"}]
        self.open_merge_request(head, "failed")

        self.assertEqual(self.wait_for_result(head), (0, "success"))


class ReceiversThatEncodeAgain(WithServer):
    def verifies(self, request: dict) -> bool:
        """Whether a receiver accepts it that computes the signature over compact JSON, as JSON.stringify writes it."""
        encoded = json.dumps(json.loads(request["body"]), separators=(",", ":"), ensure_ascii=False)
        signature = hmac.digest(SECRET.encode(), encoded.encode(), "sha256").hex()
        return any(signature in value for value in request["headers"].values())

    def verdicts(self, endpoint: str) -> list[bool]:
        """What that receiver makes of the endpoint's only real webhook, and then of a test."""
        wait_for("the webhook", lambda: self.site.receiver.received(endpoint))
        self.site.cli(f"endpoint test {endpoint}")
        return [self.verifies(request) for request in self.site.receiver.received(endpoint)]

    def test_one_that_accepts_the_pushes_accepts_the_test(self) -> None:
        site = self.site
        site.cli(f"repo create {REPOSITORY}")
        site.credentials["admin"] = site.cli("token create --admin")["token"]
        # The format of Gitea is indented.
        is_accepted = {"native": True, "github": True, "gitea": False}
        for name in is_accepted:
            add_endpoint(site, name, f"--repo * --format {name}")
        scenario_3.push_hosted(site, self.address, REPOSITORY, "main")

        for name, expected in is_accepted.items():
            with self.subTest(name):
                self.assertEqual(self.verdicts(name), [expected, expected])

    def test_one_that_rejects_the_events_of_an_application_rejects_the_test(self) -> None:
        add_endpoint(self.site, "shop", "--repo *")
        self.site.sql("""SELECT outbox_publish('OrderPaid', 'order-17', '{"order": 17}')""")

        self.assertEqual(self.verdicts("shop"), [False, False])

    def test_it_rejects_the_test_before_the_first_event_of_an_application(self) -> None:
        add_endpoint(self.site, "shop", "--repo *")
        self.site.cli("endpoint test shop")

        self.assertEqual([self.verifies(request) for request in self.site.receiver.received("shop")], [False])


class WritableRepositories(WithServer):
    def create_with_reflogs(self, path: str, mode: str, keeps_logging: bool) -> None:
        """Other accounts could update its refs, but only its owner pushes, and can write its reflogs."""
        site = self.site
        site.run("git", "init", "--bare", "--template=", path)
        site.run("chgrp", "-R", str(shared_group()), path)
        site.run("chmod", "-R", mode, path)

        site.run("git", "-C", path, "config", "core.logAllRefUpdates", "true")
        site.push(site.root / path, "main", f"work-{path}")
        site.run("chmod", "-R", "go-w", f"{path}/logs")
        if not keeps_logging:
            site.run("git", "-C", path, "config", "--unset", "core.logAllRefUpdates")

    def test_one_that_has_reflogs_is_imported_and_watched(self) -> None:
        site = self.site
        add_endpoint(site, "healthy", "--repo *")

        cases = itertools.product(("import", "watch"), ("g+w", "a+w"), (True, False))
        for number, (command, mode, keeps_logging) in enumerate(cases):
            with self.subTest(command, mode=mode, keeps_logging=keeps_logging):
                name, directory = f"app-{number}", f"git-{number}"
                path = f"{directory}/{name}.git"
                self.create_with_reflogs(path, mode, keeps_logging)

                site.cli(f"repo import {path} --name {name}" if command == "import" else f"repo watch {directory}")
                self.assertIn(name, [repository["name"] for repository in site.cli("repo list")])

                # The date keeps two cases within one second from making the same commit.
                commit = site.push(site.root / path, "main", f"work-{path}", date=f"2026-01-01T00:00:{number:02}Z")
                push = wait_for_push(site, commit)
                self.assertEqual(push["repository"]["name"], name)


def shared_group() -> int:
    """A group that may have other members, if this account can give files to one."""
    if os.geteuid() == 0:
        return UNKNOWN_GROUP
    return next((group for group in os.getgroups() if group != os.getegid()), os.getegid())
