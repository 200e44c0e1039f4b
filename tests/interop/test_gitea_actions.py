"""The builds of pull requests in a real Gitea with Actions, which queues and blocks jobs without any runner."""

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


def commit(forge: gitea.Gitea, route: str, text: str = "text", **options: str) -> None:
    forge.post(route, {"content": base64.b64encode(text.encode()).decode(), **options})


def open_as_outsider(forge: gitea.Gitea) -> None:
    account = {"username": "outsider", "email": "outsider@example.com", "password": secrets.token_hex()}
    forge.post("admin/users", {**account, "must_change_password": False})
    forge.post(f"{APP}/forks?sudo=outsider", {})
    commit(forge, "repos/outsider/app/contents/idea?sudo=outsider", new_branch="idea")
    forge.post(f"{APP}/pulls?sudo=outsider", {"head": "outsider:idea", "base": "main", "title": "Idea"})


def test_an_approval_excuses_a_build_and_a_former_target_branch_does_not(tmp_path: Path) -> None:
    with (
        gitea.start(tmp_path / "gitea.log", extra_settings="[actions]\nENABLED = true\n") as forge,
        watch.start(tmp_path / "surehook.log") as follower,
    ):
        forge.post("orgs", {"username": "acme"})
        forge.post("orgs/acme/repos", {"name": "app", "auto_init": True, "default_branch": "main"})
        commit(forge, f"{APP}/contents/.gitea/workflows/ci.yml", WORKFLOW)
        token = tmp_path / "token"
        token.write_text(forge.token)
        source = ["--kind=gitea", f"--url=http://127.0.0.1:{forge.port}", "--org=acme", "--allow-private"]
        follower.surehook("forge", "add", "acme", *source, f"--token-file={token}", "--interval=10s")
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
