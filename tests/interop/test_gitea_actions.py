"""Builds in a real Gitea with Actions, which queues and blocks jobs without any runner."""

import base64
import secrets
from pathlib import Path
from typing import Any

import pytest
from harness import gitea, watch
from harness.processes import wait_for

pytestmark = pytest.mark.pull_requests

APP = "repos/acme/app"
WORKFLOW = """
name: CI
on: {pull_request: {branches: [main]}}
jobs:
  lint: {runs-on: linux, steps: [{run: "true"}]}
  test: {runs-on: linux, needs: lint, steps: [{run: "true"}]}
"""


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def commit(forge: gitea.Gitea, route: str, text: str = "text", **options: str) -> str:
    return forge.post(route, {"content": encoded(text), **options})["commit"]["sha"]


def break_workflow(forge: gitea.Gitea, route: str, **options: str) -> str:
    blob = forge.request("GET", route)["sha"]
    return forge.request("PUT", route, {"content": encoded("on: [push\njobs:"), "sha": blob, **options})["commit"][
        "sha"
    ]


def wait_for_statuses(forge: gitea.Gitea, sha: str, count: int) -> None:
    route = f"{APP}/commits/{sha}/statuses"
    wait_for(
        f"{count} statuses of {sha}", lambda: len({one["context"] for one in forge.request("GET", route)}) >= count
    )


def open_as_outsider(forge: gitea.Gitea) -> None:
    account = {"username": "outsider", "email": "outsider@example.com", "password": secrets.token_hex()}
    forge.post("admin/users", {**account, "must_change_password": False})
    forge.post(f"{APP}/forks?sudo=outsider", {})
    commit(forge, "repos/outsider/app/contents/idea?sudo=outsider", new_branch="idea")
    forge.post(f"{APP}/pulls?sudo=outsider", {"head": "outsider:idea", "base": "main", "title": "Idea"})


def follow(follower: watch.Watcher, forge: gitea.Gitea, tmp_path: Path) -> None:
    token = tmp_path / "token"
    token.write_text(forge.token)
    source = ["--kind=gitea", f"--url=http://127.0.0.1:{forge.port}", "--org=acme", "--allow-private"]
    follower.surehook("forge", "add", "acme", *source, f"--token-file={token}", "--interval=10s")


def test_an_approval_excuses_a_build_and_a_former_target_branch_does_not(tmp_path: Path) -> None:
    with (
        gitea.start(tmp_path / "gitea.log", extra_settings="[actions]\nENABLED = true\n") as forge,
        watch.start(tmp_path / "surehook.log") as follower,
    ):
        forge.post("orgs", {"username": "acme"})
        forge.post("orgs/acme/repos", {"name": "app", "auto_init": True, "default_branch": "main"})
        commit(forge, f"{APP}/contents/.gitea/workflows/ci.yml", WORKFLOW)
        follow(follower, forge, tmp_path)
        events = ["--repo=acme/*", "--format=gitea", "--event-type=pull_request", "--branch=main", "--send=never"]
        builds = ["--expect-status=*", "--expect-builds=usual", "--expect-within=5s", "--expect-result-within=5s"]
        follower.surehook("endpoint", "add", "ci", *events, *builds)

        def wait_for_build(number: int, state: str) -> Any:
            def find() -> Any:
                listed = follower.surehook("build", "list", f"--state={state}")
                return next((build for build in listed if build["ref"] == f"refs/pull/{number}/head"), None)

            return wait_for(f"pull request {number} to be {state}", find)

        for branch, base in (("first", "main"), ("second", "first")):
            commit(forge, f"{APP}/contents/{branch}", branch=base, new_branch=branch)
            forge.post(f"{APP}/pulls", {"head": branch, "base": base, "title": branch})
        open_as_outsider(forge)
        # One of its jobs is blocked too, but the other waits for a runner.
        wait_for_build(1, "missing")
        assert "filters" in wait_for_build(2, "dismissed")["reason"]
        assert "approval" in wait_for_build(3, "dismissed")["reason"]
        contexts = follower.surehook("endpoint", "show", "ci")["reported_contexts"]
        assert contexts == ["CI / lint (pull_request)", "CI / test (pull_request)"]

        forge.post(f"{APP}/pulls/1/merge", {"Do": "merge", "delete_branch_after_merge": True})
        wait_for_build(2, "missing")


def test_a_broken_workflow_is_reported_beside_a_working_one(tmp_path: Path) -> None:
    with (
        gitea.start(tmp_path / "gitea.log", extra_settings="[actions]\nENABLED = true\n") as forge,
        watch.start(tmp_path / "surehook.log") as follower,
    ):
        forge.post("orgs", {"username": "acme"})
        forge.post("orgs/acme/repos", {"name": "app", "auto_init": True, "default_branch": "main"})
        for name in ("Lint", "Tests"):
            workflow = f"name: {name}\non: push\njobs:\n  run: {{runs-on: linux, steps: [{{run: 'true'}}]}}\n"
            commit(forge, f"{APP}/contents/.gitea/workflows/{name}.yml", workflow)
        for number in range(20):
            wait_for_statuses(forge, commit(forge, f"{APP}/contents/src/{number}.c"), 2)
        follow(follower, forge, tmp_path)
        builds = ["--expect-status=*", "--expect-builds=usual", "--expect-within=5s"]
        follower.surehook("endpoint", "add", "ci", "--repo=acme/*", "--send=never", *builds)

        def started_commits() -> list[str]:
            return [build["commit"] for build in follower.surehook("build", "list") if build["started_at"]]

        def wait_for_start(sha: str) -> None:
            wait_for_statuses(forge, sha, 1)
            follower.surehook("repo", "fetch", "acme/app")
            wait_for(f"the build of {sha}", lambda: sha in started_commits())

        wait_for_start(break_workflow(forge, f"{APP}/contents/.gitea/workflows/Tests.yml"))
        for name in ("second", "third"):
            wait_for_start(commit(forge, f"{APP}/contents/src/{name}.c"))

        [alert] = wait_for("the warning", lambda: follower.surehook("alert", "list"))
        assert alert["kind"] == "workflow_stopped"
        assert 'acme/app: "Tests"' in alert["details"]
        follower.surehook("build", "dismiss", "--endpoint=ci", "--stopped", "--repo=acme/app")
        assert follower.surehook("alert", "list") == []


def test_a_lost_pull_request_is_missing_beside_the_status_of_a_bot(tmp_path: Path) -> None:
    with (
        gitea.start(tmp_path / "gitea.log", extra_settings="[actions]\nENABLED = true\n") as forge,
        watch.start(tmp_path / "surehook.log") as follower,
    ):
        forge.post("orgs", {"username": "acme"})
        forge.post("orgs/acme/repos", {"name": "app", "auto_init": True, "default_branch": "main"})
        commit(forge, f"{APP}/contents/.gitea/workflows/ci.yml", WORKFLOW)

        def open_reviewed(branch: str) -> str:
            sha = commit(forge, f"{APP}/contents/{branch}.c", new_branch=branch)
            forge.post(f"{APP}/pulls", {"head": branch, "base": "main", "title": branch})
            forge.post(f"{APP}/statuses/{sha}", {"context": "Review assistant", "state": "success"})
            return sha

        for branch in ("first", "second", "third"):
            wait_for_statuses(forge, open_reviewed(branch), 3)
        follow(follower, forge, tmp_path)
        builds = ["--expect-status=*", "--expect-builds=usual", "--expect-within=5s"]
        events = ["--repo=acme/*", "--format=gitea", "--event-type=pull_request", "--send=never"]
        follower.surehook("endpoint", "add", "ci", *events, *builds)

        forge.request("PATCH", APP, {"has_actions": False})
        lost = open_reviewed("fourth")
        [alert] = wait_for("the alert", lambda: follower.surehook("alert", "list"))
        assert alert["kind"] == "build_missing"
        assert lost[:12] in alert["details"]
        assert 'The commit has only "Review assistant"' in alert["details"]


def test_the_triggers_of_a_monorepo_tell_a_filter_from_a_fault(tmp_path: Path) -> None:
    def workflow(name: str, trigger: str) -> str:
        return f"name: {name}\non: {{push: {trigger}}}\njobs:\n  run: {{runs-on: linux, steps: [{{run: 'true'}}]}}\n"

    with (
        gitea.start(tmp_path / "gitea.log", extra_settings="[actions]\nENABLED = true\n") as forge,
        watch.start(tmp_path / "surehook.log") as follower,
    ):
        forge.post("orgs", {"username": "acme"})
        forge.post("orgs/acme/repos", {"name": "app", "auto_init": True, "default_branch": "main"})
        for name, paths in (("Api", "[api/**, shared/**]"), ("Web", "[web/**, shared/**]")):
            trigger = f"{{branches: [main], paths: {paths}}}"
            commit(forge, f"{APP}/contents/.gitea/workflows/{name}.yml", workflow(name, trigger))
        wait_for_statuses(forge, commit(forge, f"{APP}/contents/shared/a.c"), 2)
        commit(forge, f"{APP}/contents/tools/a.sh")

        follow(follower, forge, tmp_path)
        builds = ["--expect-status=*", "--expect-builds=usual", "--expect-within=5s"]
        follower.surehook("endpoint", "add", "ci", "--repo=acme/*", "--send=never", *builds)
        findings = follower.surehook("endpoint", "test", "ci")["build_check"]["findings"]
        assert findings["unbuilt"] + findings["too_recent"] == []

        def wait_for_build(sha: str, state: str) -> Any:
            def find() -> Any:
                listed = follower.surehook("build", "list", f"--state={state}")
                return next((build for build in listed if build["commit"] == sha), None)

            follower.surehook("repo", "fetch", "acme/app")
            return wait_for(f"{sha} to be {state}", find)

        def wait_for_alert(kind: str) -> str:
            def find() -> Any:
                return next((alert for alert in follower.surehook("alert", "list") if alert["kind"] == kind), None)

            return wait_for(kind, find)["details"]

        assert "path filters" in wait_for_build(commit(forge, f"{APP}/contents/tools/b.sh"), "dismissed")["reason"]

        route = f"{APP}/contents/.gitea/workflows/Api.yml"
        edited = {"content": encoded(workflow("Api", "{branches: [mian]}")), "sha": forge.request("GET", route)["sha"]}
        wait_for_build(forge.request("PUT", route, edited)["commit"]["sha"], "missing")
        assert "No workflow's trigger matches" in wait_for_alert("build_missing")

        # Gitea ignores a workflow whose jobs are invalid.
        broken = "name: Api\non: push\njobs: [run]\n"
        forge.request("PUT", route, {"content": encoded(broken), "sha": forge.request("GET", route)["sha"]})
        wait_for_statuses(forge, commit(forge, f"{APP}/contents/shared/b.c"), 1)
        assert 'acme/app: "Api"' in wait_for_alert("workflow_stopped")
