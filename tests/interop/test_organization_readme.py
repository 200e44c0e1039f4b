"""The quick start's connection sends the pushes of a real Gitea to a CI, by polling and then with its hook."""

import hmac
import re
import shlex
from pathlib import Path

import pytest
from harness import gitea
from harness.history import Clone
from harness.processes import wait_for
from harness.surehook import start
from harness.web import recorder

pytestmark = pytest.mark.follow_gitea

ROOT = Path(__file__).parents[2]


def documented_command(page, beginning, url):
    """The arguments of a command on a page, with this URL, and with Gitea in place of GitHub."""
    [line] = re.findall(rf"surehook ({beginning} [^`\n]*)", (ROOT / page).read_text(encoding="utf-8"))
    arguments = shlex.split(line.replace("github", "gitea"))
    arguments[arguments.index("--url") + 1] = url
    return arguments


def create_repository(forge, name, directory):
    forge.post("orgs/acme/repos", {"name": name, "private": True, "default_branch": "main"})
    return Clone(directory / name, f"http://{gitea.USER}:{forge.token}@127.0.0.1:{forge.port}/acme/{name}.git")


def push(clone):
    clone.commit("Change a file", "file")
    clone.git("push", clone.remotes[0], "main")
    return clone.git("rev-parse", "HEAD")


def test_pushes_to_gitea_arrive_as_webhooks(tmp_path, monkeypatch):
    with (
        gitea.start(tmp_path / "gitea.log") as forge,
        start(tmp_path / "surehook.log") as surehook,
        recorder() as (url, requests),
    ):
        forge.post("orgs", {"username": "acme"})
        app = create_repository(forge, "app", tmp_path)
        existing = push(app)
        monkeypatch.chdir(tmp_path)
        Path("token.txt").write_text(forge.token)
        forge_add = documented_command("docs/quick-starts/forge.md", "forge add", f"http://127.0.0.1:{forge.port}")
        connection = surehook(*forge_add, "--interval=1s")
        endpoint = ["ci", "--repo=acme/*", "--format=gitea", "--url", url, "--allow-private"]
        secret = surehook("endpoint", "add", *endpoint)["secret"]

        def push_and_wait(clone):
            commit = push(clone)
            wait_for(f"the webhook for {commit}", lambda: any(each.payload["after"] == commit for each in requests))
            return commit

        polled = push_and_wait(app)

        # No poll or listing is due before the test ends, so only the hook can cause the next webhooks.
        surehook("forge", "set", "acme", "--interval=1h")
        surehook("forge", "sync", "acme")
        surehook("repo", "fetch", "acme/app")
        config = {"url": connection["hook_url"], "content_type": "json", "secret": connection["hook_secret"]}
        events = ["push", "repository"]
        forge.post("orgs/acme/hooks", {"type": "gitea", "active": True, "events": events, "config": config})
        notified = push_and_wait(app)
        first = push_and_wait(create_repository(forge, "new", tmp_path))
        assert surehook("forge", "show", "acme")["last_hook_at"]

    updates = [
        (each.payload["repository"]["full_name"], each.payload["before"], each.payload["after"]) for each in requests
    ]
    assert updates == [("acme/app", existing, polled), ("acme/app", polled, notified), ("acme/new", "0" * 40, first)]
    for request in requests:
        assert request.headers["x-gitea-event"] == "push"
        assert request.headers["x-gitea-signature"] == hmac.digest(secret.encode(), request.body, "sha256").hex()
