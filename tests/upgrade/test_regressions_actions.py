"""The binary in SUREHOOK_BINARY expects the same runs of GitHub Actions as the previous release."""

import itertools
import zlib

import forge
import scenario_3
from installation import wait_for
from scenario_1 import add_endpoint
from test_regressions import WithServer

REPOSITORY = "acme/app"
BUILD_FILE = ".github/workflows/build.yml"


def workflow(name: str, triggers: str) -> str:
    return f"name: {name}\non: {triggers}\njobs: {{test: {{runs-on: linux, steps: [{{run: make}}]}}}}\n"


class WithActions(WithServer):
    """A repository on GitHub, whose workflow Web builds web/."""

    def start(self, files: dict[str, str], refs: str = "--branch main") -> None:
        site = self.site
        self.numbers = itertools.count(1)
        self.work = site.root / "work"
        site.run("git", "init", "--bare", "--template=", f"{REPOSITORY}.git")
        site.run("git", "init", self.work)
        self.commit(files | {".github/workflows/web.yml": workflow("Web", "{push: {paths: ['web/**']}}")})
        site.receiver.forge.register(REPOSITORY)

        (site.root / "forge-token").write_text(forge.TOKEN)
        added = site.cli(f"forge add acme --kind github --org acme --url {site.receiver.url} --token-file forge-token")
        site.credentials["acme hook id"] = added["hook_url"].rpartition("/")[2]
        site.credentials["acme hook secret"] = added["hook_secret"]
        site.wait_for_rows(1, "repository_refs")

        expectation = "--expect-status * --expect-builds usual --expect-within 1h"
        add_endpoint(site, "ci", f"--repo {REPOSITORY} --format github {refs} {expectation}")
        site.wait_for_rows(1, "build_checks WHERE cardinality(endpoint_ids) = 1")

    def git(self, *arguments: str) -> str:
        return self.site.run("git", *arguments, cwd=self.work)

    def commit(self, files: dict[str, str]) -> str:
        for name, text in files.items():
            (self.work / name).parent.mkdir(parents=True, exist_ok=True)
            (self.work / name).write_text(text)
        self.git("add", "--all")
        self.git("commit", "--message=Change")
        self.git("push", str(self.site.root / f"{REPOSITORY}.git"), "HEAD:refs/heads/main")
        return self.git("rev-parse", "HEAD")

    def notify(self, event: str, fields: dict) -> None:
        body = fields | scenario_3.subject(self.site, REPOSITORY)
        self.assertEqual(
            scenario_3.send_hook(self.site, self.address, "acme", event, str(next(self.numbers)), body), 202
        )

    def push(self, directory: str) -> str:
        before = self.git("rev-parse", "HEAD")
        commit = self.commit({f"{directory}/code.c": str(next(self.numbers))})
        self.notify("push", {"ref": "refs/heads/main", "before": before, "after": commit})
        self.site.wait_for_rows(1, f"expected_builds WHERE commit_sha = '{commit}'")
        return commit

    def report_run(self, commit: str, name: str, event: str = "push", **fields: str) -> None:
        number = next(self.numbers)
        passed = {"id": number, "head_sha": commit, "status": "completed", "conclusion": "success", "name": name}
        job = passed | {"app": {"slug": "github-actions"}, "check_suite": {"id": number}}
        origin = {"check_suite_id": number, "workflow_id": zlib.crc32(name.encode()), "head_branch": "main"}
        with self.site.receiver.forge.edit() as state:
            state.setdefault("check_runs", {})[commit] = [job]
            state.setdefault("workflow_runs", {})[commit] = [passed | origin | {"event": event} | fields]
        self.notify("check_run", {"action": "completed", "check_run": job})

    def report_status(self, commit: str, context: str) -> None:
        status = {"id": next(self.numbers), "state": "success", "context": context}
        with self.site.receiver.forge.edit() as state:
            state["statuses"][commit] = [status]
        self.notify("status", status | {"sha": commit})

    def wait_until_none(self, condition: str) -> None:
        """Polls the repository, which surehook waits for before it records or decides a build."""

        def is_done() -> bool:
            self.site.cli(f"repo fetch {REPOSITORY}")
            return self.site.sql(f"SELECT count(*) FROM expected_builds WHERE {condition}") == "0"

        wait_for(f"no build with {condition}", is_done)

    def shorten_deadline(self) -> None:
        self.site.cli("endpoint set ci --expect-within 1s")
        self.site.sql("UPDATE expected_builds SET survey_due_at = now() WHERE survey_due_at > now()")
        self.wait_until_none("survey_due_at IS NOT NULL")


class TwoDirectories(WithActions):
    """Something else builds api/, and then loses a push that the path filter of Web excludes."""

    def build_both_directories(self, build_api) -> None:
        for _ in range(2):
            build_api(self.push("api"))
            self.wait_until_none("state <> 'finished'")
            self.report_run(self.push("web"), "Web")
            self.wait_until_none("state <> 'finished'")
        self.shorten_deadline()

    def assert_a_lost_build_is_missing(self) -> None:
        lost = self.push("api")
        self.wait_until_none("state = 'expected'")
        self.assertEqual(self.site.sql(f"SELECT state FROM expected_builds WHERE commit_sha = '{lost}'"), "missing")

    def test_an_unrecognized_server_builds_it(self) -> None:
        self.start({})
        self.build_both_directories(lambda commit: self.report_status(commit, "backend-tests"))
        self.assert_a_lost_build_is_missing()

    def test_a_dispatched_workflow_builds_it(self) -> None:
        self.start({BUILD_FILE: workflow("Build", "repository_dispatch")})
        self.build_both_directories(lambda commit: self.report_run(commit, "Build", "repository_dispatch"))
        self.assert_a_lost_build_is_missing()

    def test_its_workflow_is_moved_to_where_github_does_not_read_it(self) -> None:
        self.start({BUILD_FILE: workflow("Build", "{push: {paths: ['api/**']}}")})
        self.build_both_directories(lambda commit: self.report_run(commit, "Build"))

        self.git("mv", BUILD_FILE, ".github/build.yml")
        self.assert_a_lost_build_is_missing()
        self.wait_until_none("survey_due_at IS NOT NULL")
        self.assert_a_lost_build_is_missing()


class TagsThatStartNoRun(WithActions):
    """The release of v1 has started a run. A later tag rightly starts none."""

    def tag(self, name: str, before: str = "0" * 40) -> str:
        commit = self.commit({"version": str(next(self.numbers))})
        self.git("push", "--force", str(self.site.root / f"{REPOSITORY}.git"), f"HEAD:refs/tags/{name}")
        self.notify("push", {"ref": f"refs/tags/{name}", "before": before, "after": commit})
        self.site.wait_for_rows(1, f"expected_builds WHERE commit_sha = '{commit}'")
        return commit

    def build_first_release(self, is_prerelease: bool) -> str:
        self.start({BUILD_FILE: workflow("Publish", "release")}, refs="--tag v*")
        with self.site.receiver.forge.edit() as state:
            state["releases"] = {"v1": {"prerelease": is_prerelease}, "v2": {"prerelease": False}}
        published_at = self.site.receiver.forge.timestamp()
        commit = self.tag("v1")
        self.report_run(commit, "Publish", "release", head_branch="v1", run_started_at=published_at)
        self.wait_until_none("state <> 'finished'")
        self.shorten_deadline()
        return commit

    def assert_dismissed(self, commit: str) -> None:
        self.wait_until_none("state = 'expected'")
        self.assertEqual(self.site.sql(f"SELECT state FROM expected_builds WHERE commit_sha = '{commit}'"), "dismissed")

    def test_it_is_moved_or_has_no_release(self) -> None:
        released = self.build_first_release(is_prerelease=False)
        self.assert_dismissed(self.tag("v1", before=released))
        self.assert_dismissed(self.tag("v3"))

    def test_only_prereleases_start_runs(self) -> None:
        self.build_first_release(is_prerelease=True)
        self.assert_dismissed(self.tag("v2"))
