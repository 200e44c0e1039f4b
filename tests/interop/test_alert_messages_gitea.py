"""On a real Gitea with Actions, each kind of loss gives a chat message whose links open and whose advice ends it."""

import base64
import re
import shlex
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from harness import gitea, watch
from harness.dashboard import Dashboard
from harness.processes import TIMEOUT_S, wait_for
from harness.web import Request, recorder

pytestmark = pytest.mark.pull_requests

ROOT = Path(__file__).parents[2]
NAMES = ("api", "search", "web")
WORKFLOW = """
name: CI
on: {push: {branches: [main]}, pull_request: {}}
jobs:
  test: {runs-on: linux, steps: [{run: "true"}]}
"""


@dataclass
class Team:
    forge: gitea.Gitea
    server: watch.Watcher
    chat: list[Request]
    read: int = 0

    def commit(self, name: str, path: str, text: str = "text", **options: str) -> str:
        body = {"content": base64.b64encode(text.encode()).decode(), "message": f"Add {path}", **options}
        return self.forge.post(f"repos/acme/{name}/contents/{path}", body)["commit"]["sha"]

    def open_pull_request(self, name: str, branch: str) -> tuple[int, str]:
        sha = self.commit(name, f"{branch}.c", new_branch=branch)
        pull = self.forge.post(f"repos/acme/{name}/pulls", {"head": branch, "base": "main", "title": f"Add {branch}"})
        return pull["number"], sha

    def pending_job(self, name: str, sha: str) -> dict[str, str]:
        route = f"repos/acme/{name}/commits/{sha}/statuses"
        return wait_for(f"a job for {sha}", lambda: self.forge.request("GET", route))[0]

    def finish(self, name: str, sha: str, state: str = "success") -> None:
        """Reports the result as a runner's job would."""
        job = self.pending_job(name, sha)
        result = {"context": job["context"], "target_url": job["target_url"], "state": state}
        self.forge.post(f"repos/acme/{name}/statuses/{sha}", result)

    def enable_actions(self, name: str, is_enabled: bool) -> None:
        self.forge.request("PATCH", f"repos/acme/{name}", {"has_actions": is_enabled})

    def message(self, *parts: str) -> str:
        """The next message, which must have these parts."""
        wait_for(f"a message with {parts}", lambda: len(self.chat) > self.read)
        text = self.chat[self.read].payload["text"]
        self.read += 1
        print(text, end="\n\n")
        assert all(part in text for part in parts), text
        return text

    def page(self, text: str, label: str) -> str:
        """Opens the link with this label, without signing in."""
        url = re.search(rf"<([^|>]+)\|{re.escape(label)}>", text)[1]
        assert url.startswith(f"http://127.0.0.1:{self.forge.port}/"), url
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=TIMEOUT_S) as response:
            return response.read().decode()

    def assert_run_opens(self, text: str, name: str, sha: str) -> None:
        """A script fills in the page of a run, so its address shows whose it is."""
        job = self.pending_job(name, sha)
        assert f"{job['target_url']}|{job['context']}>" in text
        assert "repo-action-view" in self.page(text, job["context"])


@pytest.fixture
def team(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Team]:
    """Three repositories that Actions has built, watched with the README's command and shorter deadlines."""
    with (
        gitea.start(tmp_path / "gitea.log", extra_settings="[actions]\nENABLED = true\n") as forge,
        watch.start(tmp_path / "surehook.log", "[alerts]\nevery_s = 1\n") as server,
        recorder() as (chat_url, chat),
    ):
        team = Team(forge, server, chat)
        forge.post("orgs", {"username": "acme"})
        for name in NAMES:
            forge.post("orgs/acme/repos", {"name": name, "auto_init": True, "default_branch": "main"})
            team.finish(name, team.commit(name, ".gitea/workflows/ci.yml", WORKFLOW))
            team.finish(name, team.commit(name, "main.c"))
        team.finish("web", team.open_pull_request("web", "menu")[1])

        monkeypatch.chdir(tmp_path)
        Path("token.txt").write_text(forge.token)
        [line] = re.findall(r"^surehook (forge add .*)", (ROOT / "README.md").read_text(), re.MULTILINE)
        arguments = shlex.split(line)
        arguments[arguments.index("--url") + 1] = f"http://127.0.0.1:{forge.port}"
        server.surehook(*arguments, "--interval=2s")
        server.surehook("endpoint", "set", "acme-builds", "--expect-within=5s")
        server.surehook("endpoint", "add", "chat", "--alerts", "--format=slack", "--url", chat_url, "--allow-private")
        yield team


def test_a_lost_push(team: Team) -> None:
    team.enable_actions("api", False)
    lost = team.commit("api", "retry.c")
    text = team.message('No build: acme/api main, "Add retry.c" by ', "check that it is enabled", "push another")
    assert "CI / test (push) has built this branch before" in text
    assert "Add retry.c" in team.page(text, lost[:7])

    team.enable_actions("api", True)
    later = team.commit("api", "again.c")
    team.finish("api", later)
    team.assert_run_opens(team.message("Covered by a later commit", "acme/api main"), "api", later)


def test_a_lost_pull_request(team: Team) -> None:
    team.enable_actions("web", False)
    number, sha = team.open_pull_request("web", "cart")
    text = team.message(f'No build: acme/web pull request {number}, "Add cart"', "close and reopen the pull request")
    assert "Add cart" in team.page(text, f"pull request {number}")

    team.enable_actions("web", True)
    for state in ("closed", "open"):
        team.forge.request("PATCH", f"repos/acme/web/pulls/{number}", {"state": state})
    team.finish("web", sha)
    team.message(f"Built late, and passed: acme/web pull request {number}\n")
    assert team.server.surehook("alert", "list") == []

    resolve_a_pull_request_in_the_dashboard(team)


def resolve_a_pull_request_in_the_dashboard(team: Team) -> None:
    dashboard = Dashboard(team.server.surehook)
    team.enable_actions("web", False)
    number, first = team.open_pull_request("web", "pay")

    def missing_row(sha: str, *parts: str) -> str:
        parts = (f"pull request {number}<", sha[:7], *parts)
        return wait_for(f"a row with {parts}", lambda: dashboard.row("builds?state=missing", *parts))

    row = missing_row(first, ">Add pay<")
    assert "/redeliver" not in row, "the endpoint has no URL"
    [event] = re.findall(r'href="(events/[^"]+)"', row)
    assert f'/acme/web/pulls/{number}" rel="noreferrer">Open pull request<' in dashboard.open(event)

    with recorder() as (url, requests):
        team.server.surehook("endpoint", "set", "acme-builds", "--url", url, "--allow-private")
        dashboard.press(missing_row(first), "Redeliver")
        dashboard.press(missing_row(first, "Redelivered", "new id</button>"), "Redeliver with a new id")
        wait_for("both webhooks", lambda: len(requests) == 2)
        assert [request.payload["pull_request"]["head"]["sha"] for request in requests] == [first, first]
        assert len({request.headers["x-gitea-delivery"] for request in requests}) == 2

    second = team.commit("web", "refund.c", branch="pay")
    assert ">Redeliver<" in missing_row(second)
    outdated = missing_row(first, ">Outdated<")
    assert "/redeliver" not in outdated

    assert f"acme/web pull request {number} at {first[:7]}?" in outdated
    dashboard.press(outdated, "Dismiss")
    missing = team.server.surehook("build", "list", "--state=missing")
    assert [build["commit"] for build in missing if build["ref"] == f"refs/pull/{number}/head"] == [second]


def test_a_hung_build(team: Team) -> None:
    team.server.surehook("endpoint", "set", "acme-builds", "--expect-result-within=5s")
    hung = team.commit("api", "vat.c")
    text = team.message('Build stuck: acme/api main, "Add vat.c"', "has been pending on", "Check its runner")
    team.assert_run_opens(text, "api", hung)

    team.finish("api", hung, "failure")
    team.message("Built late, and failed: acme/api main\n")


def test_an_outage(team: Team) -> None:
    team.server.surehook("forge", "set", "acme", "--interval=1h")
    lost = {}
    for name in NAMES:
        team.enable_actions(name, False)
        lost[name] = team.commit(name, f"{name}.c")
    team.server.surehook("forge", "set", "acme", "--interval=2s")

    def text_naming(sha: str) -> str | None:
        return next((each.payload["text"] for each in team.chat if sha in each.payload["text"]), None)

    for name, sha in lost.items():
        text = wait_for(f"a message about {name}", lambda sha=sha: text_naming(sha))
        assert f"Add {name}.c" in team.page(text, sha[:7])
        assert "check that it is enabled" in text and "push another commit" in text

    for name in NAMES:
        team.enable_actions(name, True)
        team.finish(name, team.commit(name, "again.c"))
    wait_for("the end of the alert", lambda: team.server.surehook("alert", "list") == [])
    wait_for("the last message", lambda: "a later commit" in team.chat[-1].payload["text"])
    print(*(each.payload["text"] for each in team.chat), sep="\n\n")
