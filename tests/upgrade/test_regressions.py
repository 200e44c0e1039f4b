"""The binary in SUREHOOK_BINARY does what 0.8.0 did, in the cases that 0.9.0 broke. No recording has those cases."""

import itertools
import json
import os
import shutil
import unittest

import formats
import scenario_3
from installation import Installation, wait_for
from scenario import SERVE
from scenario_1 import add_endpoint
from scenario_2 import wait_for_push

REPOSITORY = "ci/app"
# Root can give files to this group, which has no name.
UNKNOWN_GROUP = 54_320


class WithServer(unittest.TestCase):
    def setUp(self) -> None:
        site = self.site = self.enterContext(Installation(os.environ["SUREHOOK_BINARY"]))
        site.start_receiver()
        shutil.copy(formats.directory(8) / "surehook.toml", site.root)
        self.address = site.start(SERVE)[1]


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

    def wait_for_result(self, commit: str) -> tuple[int, str]:
        """The exit code and the result of `status --wait`."""
        status = self.site.attempt(*self.site.command(f"status {commit} --wait --timeout 1m --json"))
        return status.returncode, json.loads(status.stdout)["result"]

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

                push = wait_for_push(site, site.push(site.root / path, "main", f"work-{path}"))
                self.assertEqual(push["repository"]["name"], name)


def shared_group() -> int:
    """A group that may have other members, if this account can give files to one."""
    if os.geteuid() == 0:
        return UNKNOWN_GROUP
    return next((group for group in os.getgroups() if group != os.getegid()), os.getegid())
