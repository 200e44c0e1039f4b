"""The README's command, and the CI recipes that need a forge connection, run as written against a real Gitea."""

import os
import re
import shlex
import shutil
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from harness import gitea
from harness import woodpecker as woodpeckers
from harness.buildbot import replace_once
from harness.history import Clone
from harness.network import execute
from harness.processes import environment, run, wait_for
from harness.surehook import Surehook, start
from harness.team import Account
from harness.web import Request, recorder
from harness.woodpecker import FILTERED_BRANCH, Pipeline, Woodpecker
from harness.work import commit_and_push, head, open_pull_request, push
from test_readme import blocks, readme_section

pytestmark = pytest.mark.recipes_gitea

ROOT = Path(__file__).parents[2]
RECIPES = (ROOT / "docs/guides/ci-recipes.md").read_text(encoding="utf-8")
DEADLINE_S = 15
# Short pages make a few repositories enough to test pagination.
GITEA_SETTINGS = "[actions]\nENABLED = true\n[api]\nMAX_RESPONSE_ITEMS = 3\n"
WORKFLOW = """
on: [push, pull_request]
jobs:
  test:
    runs-on: absent
    steps:
      - run: "true"
"""


def recipe(heading: str, language: str = "sh") -> str:
    [section] = re.findall(rf"^## {heading}\n(.*?)^## ", RECIPES, re.MULTILINE | re.DOTALL)
    [block] = re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)
    return str(block)


class Site:
    """The organization acme, and an operator whose token can only read."""

    def __init__(self, forge: gitea.Gitea, surehook: Surehook, directory: Path, messages: list[Request]) -> None:
        self.forge = forge
        self.surehook = surehook
        self.directory = directory
        self.messages = messages
        self.forge_url = f"http://127.0.0.1:{forge.port}"
        self.owner = Account(forge, "ada")
        self.owner.request("POST", "orgs", {"username": "acme"})
        self.write_token(self.owner)
        (directory / "deploy").symlink_to(ROOT / "deploy")
        # The wrapper records the arguments, which any user of the machine could see.
        wrapper = directory / "surehook"
        wrapper.write_text(f'#!/bin/sh\necho "$@" >> arguments\nexec {shlex.join(map(str, surehook.command))} "$@"\n')
        wrapper.chmod(0o755)

    def write_token(self, account: Account) -> None:
        token = account.create_token("surehook", ["read:organization", "read:repository", "read:issue"])
        (self.directory / "token.txt").write_text(f"{token}\n")

    def create_repository(self, name: str) -> Any:
        return self.forge.post("orgs/acme/repos", {"name": name, "default_branch": "main", "auto_init": True})

    def clone(self, name: str) -> Clone:
        clone = Clone(self.directory / name, "origin")
        clone.git("remote", "add", "origin", self.owner.remote(f"acme/{name}"))
        clone.git("pull", "origin", "main")
        return clone

    def connect(self) -> None:
        options = ["--kind=gitea", f"--url={self.forge_url}", "--org=acme", "--interval=5s"]
        connection = self.surehook("forge", "add", "acme", *options, f"--token-file={self.directory}/token.txt")
        config = {"url": connection["hook_url"], "content_type": "json", "secret": connection["hook_secret"]}
        events = ["push", "create", "delete", "pull_request", "repository", "status"]
        self.forge.post("orgs/acme/hooks", {"type": "gitea", "active": True, "events": events, "config": config})

    def run(self, block: str, status: int = 0) -> str:
        block = block.replace("https://git.example.com", self.forge_url)
        assert "example.com" not in block, block
        variables = environment(PATH=f"{self.directory}:{os.environ['PATH']}")
        return run(["sh", "-ec", f"exec 2>&1\n{block}"], status, cwd=self.directory, env=variables)

    def run_script(self, woodpecker: Woodpecker, send: str | None = None, status: int = 0) -> str:
        """Follows the Woodpecker recipe, and checks that it exposes no webhook's token."""
        command = recipe("Woodpecker").replace("https://woodpecker.example.com", woodpecker.url).rstrip()
        if send:
            settings = replace_once(recipe("Woodpecker", "toml"), "if-missing", send)
            # The model reports its statuses before it responds, and a retry after a timeout would build again.
            settings += f"timeout_ms = 120000\nexpect_within_s = {DEADLINE_S}\n"
            (self.directory / "woodpecker.toml").write_text(settings)
            command += " --settings woodpecker.toml"
        printed = self.run(command, status)
        visible = printed + self.run("surehook export; surehook endpoint list; cat arguments surehook.log")
        assert [token for token in woodpecker.repository_ids if token in visible] == []
        return printed

    def scopes(self) -> dict[str, list[str]]:
        endpoints = self.surehook("endpoint", "list")
        return {each["name"]: each["repositories"] for each in endpoints if each["name"] != "ops"}

    def settled_builds(self, count: int) -> list[tuple[str, str, str]]:
        """Waits for this many builds with no deadline left, and returns the repository, ref and state of each."""

        def settled() -> Any:
            builds = self.surehook("build", "list", "--limit=100")
            is_open = any(build["state"] in ("expected", "running") for build in builds)
            return builds if len(builds) >= count and not is_open else None

        builds = wait_for(f"{count} settled builds", settled, 1)
        return sorted((build["repository"], build["ref"], build["state"]) for build in builds)

    def assert_paged_only_for(self, repository: str) -> None:
        wait_for("the page", lambda: self.messages)
        for message in self.messages:
            assert (message.payload["kind"], message.payload["repositories"]) == ("build_missing", [repository])


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with (
        gitea.start(tmp_path / "gitea.log", extra_settings=GITEA_SETTINGS) as forge,
        start(tmp_path / "surehook.log") as surehook,
        recorder() as (url, messages),
    ):
        surehook("endpoint", "add", "ops", "--alerts", "--allow-private", "--url", url)
        yield Site(forge, surehook, tmp_path, messages)


@pytest.fixture
def woodpecker(site: Site) -> Iterator[Woodpecker]:
    with woodpeckers.start(site.forge) as started:
        yield started


def scopes_for(*repositories: Any) -> dict[str, list[str]]:
    suffixes = ("", "-tag", "-pr")
    return {f"woodpecker-acme--{each['id']}{end}": [each["full_name"]] for each in repositories for end in suffixes}


def unexpected_warnings(output: str) -> list[str]:
    return re.findall("[Ww]arning: (?!.*Outsiders can open pull requests).*", output)


def release(clone: Clone) -> str:
    clone.commit("Release 1.0 [skip ci]", "version")
    clone.git("tag", "v1.0")
    clone.git("push", "origin", "main", "v1.0")
    return head(clone)


def test_the_woodpecker_script_can_be_repeated_as_the_organization_changes(site: Site, woodpecker: Woodpecker) -> None:
    api, handbook, retired, web = map(site.create_repository, ["api", "handbook", "retired", "web"])
    config = {"url": f"{woodpecker.url}/chat/api/hook?access_token=other", "content_type": "json"}
    site.forge.post(f"repos/{handbook['full_name']}/hooks", {"type": "gitea", "config": config})
    site.connect()
    assert "No repository of acme has a webhook" in site.run_script(woodpecker, status=1)

    woodpecker.activate(api)
    woodpecker.activate(web, is_webhook_active=False)
    retired_hook = woodpecker.activate(retired)
    assert '"sometimes"' in site.run_script(woodpecker, send="sometimes", status=1).replace("`", '"')
    assert unexpected_warnings(site.run_script(woodpecker)) == []
    assert site.scopes() == scopes_for(api, retired, web)
    saved = site.surehook("endpoint", "show", f"woodpecker-acme--{api['id']}")
    assert tomllib.loads(recipe("Woodpecker", "toml")).items() <= saved.items()
    assert site.run_script(woodpecker) == "Repositories with a Woodpecker webhook: 3"

    renamed = site.forge.request("PATCH", "repos/acme/api", {"name": "legacy"})
    successor = site.create_repository("api")
    woodpecker.activate(successor)
    site.forge.request("DELETE", retired_hook)
    site.surehook("forge", "sync", "acme")
    site.run("\n".join(re.findall("surehook endpoint remove .*", site.run_script(woodpecker))))
    assert site.scopes() == scopes_for(renamed, successor, web)

    site.write_token(Account(site.forge, "visitor"))
    assert "organization owner" in site.run_script(woodpecker, status=1)


def add_earlier_builds(site: Site, name: str) -> None:
    """Gives main, a branch, a tag and a pull request a build each, as a repository in use has."""
    clone = site.clone(name)
    clone.git("push", "origin", "HEAD:refs/tags/v0.9")
    builds = [("push", head(clone)), ("tag", head(clone))]
    proposed = commit_and_push(clone, "earlier")
    open_pull_request(site.owner, name, "earlier")
    for event, commit in [*builds, ("push", proposed), ("pr", proposed)]:
        status = {"context": f"ci/woodpecker/{event}/test", "state": "success"}
        site.forge.post(f"repos/acme/{name}/statuses/{commit}", status)
    shutil.rmtree(clone.directory)


def work_for_woodpecker(site: Site, name: str) -> list[Pipeline]:
    """Makes five changes, and returns the three pipelines that they need."""
    clone = site.clone(name)
    tagged = release(clone)
    proposed = commit_and_push(clone, "topic")
    open_pull_request(site.owner, name, "topic")
    commit_and_push(clone, FILTERED_BRANCH)
    needed = [("tag", tagged), ("push", proposed), ("pr", proposed)]
    return [Pipeline(f"acme/{name}", event, commit) for event, commit in needed]


@pytest.mark.parametrize("send", ["if-missing", "always"])
def test_woodpecker_builds_everything_once(site: Site, woodpecker: Woodpecker, send: str) -> None:
    woodpecker.activate(site.create_repository("app"), is_webhook_active=send == "if-missing")
    woodpecker.activate(site.create_repository("old-name"), is_webhook_active=False)
    woodpecker.activate(site.create_repository("disabled"), is_webhook_active=False)
    woodpecker.disabled.add("acme/disabled")
    for name in ("old-name", "disabled"):
        add_earlier_builds(site, name)
    site.connect()
    site.run_script(woodpecker, send)
    site.forge.request("PATCH", "repos/acme/old-name", {"name": "lost"})
    site.surehook("forge", "sync", "acme")

    needed = work_for_woodpecker(site, "app") + work_for_woodpecker(site, "lost")
    commit_and_push(site.clone("disabled"))
    missing = [build for build in site.settled_builds(11) if build[2] == "missing"]
    assert sorted(woodpecker.pipelines) == sorted(needed)
    assert missing == [("acme/disabled", "refs/heads/main", "missing")]
    site.assert_paged_only_for("acme/disabled")


def create_with_workflow(site: Site, name: str) -> Clone:
    site.create_repository(name)
    clone = site.clone(name)
    workflow = clone.directory / ".gitea/workflows/test.yml"
    workflow.parent.mkdir(parents=True)
    workflow.write_text(WORKFLOW)
    clone.commit("Add a workflow")
    push(clone)
    return clone


def test_the_readme_command_reports_a_lost_pull_request_and_an_endless_job(site: Site) -> None:
    app = create_with_workflow(site, "app")
    site.create_repository("web")
    add_earlier_builds(site, "web")
    web = site.clone("web")
    commit_and_push(web, "lost")
    passing = commit_and_push(web, "passing")

    report = site.run(blocks(readme_section("See what became of each push"), "sh"))
    assert "open pull requests of 2 repositories" in report
    # Only the waits are shortened. Gitea has no webhook to surehook.
    assert site.surehook("endpoint", "show", "acme-builds")["expect_result_within_s"] == 3600
    site.surehook("endpoint", "set", "acme-builds", "--expect-within=3s", "--expect-result-within=3s")
    site.surehook("forge", "set", "acme", "--interval=2s")

    lost = open_pull_request(site.owner, "web", "lost")
    passed = open_pull_request(site.owner, "web", "passing")
    site.forge.post(f"repos/acme/web/statuses/{passing}", {"context": "ci/woodpecker/pr/test", "state": "success"})
    endless = commit_and_push(app)
    execute(site.surehook, "UPDATE forge_comparisons SET next_run_at = now()")
    assert site.settled_builds(3) == [
        ("acme/app", "refs/heads/main", "missing"),
        ("acme/web", f"refs/pull/{lost}/head", "missing"),
        ("acme/web", f"refs/pull/{passed}/head", "finished"),
    ]
    assert [each["status"] for each in site.forge.request("GET", f"repos/acme/app/statuses/{endless}")] == ["pending"]
    [started] = [build for build in site.surehook("build", "list", "--state=missing") if build["started_at"]]
    assert started["commit"] == endless
    wait_for("the page", lambda: site.messages)
    assert (site.messages[0].payload["kind"], site.messages[0].payload["name"]) == ("build_missing", "acme-builds")


def test_a_workflow_without_a_runner_is_reported(site: Site) -> None:
    clone = create_with_workflow(site, "app")
    site.connect()
    assert unexpected_warnings(site.run(recipe("Actions and GitLab CI"))) == []
    site.surehook(
        "endpoint", "set", "actions", f"--expect-within={DEADLINE_S}s", f"--expect-result-within={DEADLINE_S}s"
    )

    skipped = release(clone)
    waiting = commit_and_push(clone, "topic")
    number = open_pull_request(site.owner, "app", "topic")
    refs = ["refs/heads/topic", f"refs/pull/{number}/head"]
    assert site.settled_builds(2) == [("acme/app", ref, "missing") for ref in refs]
    site.assert_paged_only_for("acme/app")
    assert "no result" in site.messages[0].payload["details"]
    assert site.surehook("delivery", "list", "--endpoint=actions", "--state=delivered") == []

    statuses = site.forge.request("GET", f"repos/acme/app/statuses/{waiting}")
    assert [status["status"] for status in statuses] == ["pending", "pending"]
    # Like --skip-ci, Actions skips the tag of such a commit.
    assert not site.forge.request("GET", f"repos/acme/app/statuses/{skipped}")
