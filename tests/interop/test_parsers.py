"""Third-party webhook parsers read the right commit and reject a wrong secret.

Each program under receivers/ appends one line per accepted event to the file $EVENTS:
`push REPOSITORY REF AFTER [COMMIT]`, or `create|delete REPOSITORY REF_TYPE NAME`.
"""

from dataclasses import dataclass
from pathlib import Path

import pytest
from harness.history import ZERO, every_kind_of_push
from harness.processes import environment, free_port, installed, server
from harness.surehook import SECRET, all_events


@dataclass
class Receiver:
    url: str
    format: str
    rejection: str
    events: Path

    def lines(self):
        return [line.strip() for line in self.events.read_text().splitlines()]


def case(marker, program, path, format_name, rejection):
    return pytest.param((program, path, format_name, rejection), marks=marker, id=f"{path}-{format_name}")


VERIFYING = [
    case(pytest.mark.octokit, "node", "octokit", "github", "signature does not match"),
    case(pytest.mark.github_webhook_handler, "node", "handler", "github", "does not match blob signature"),
    case(pytest.mark.go_playground, "go", "playground/github", "github", "HMAC verification failed"),
    case(pytest.mark.go_playground, "go", "playground/gitea", "gitea", "HMAC verification failed"),
    case(pytest.mark.go_playground, "go", "playground/gitlab", "gitlab", "X-Gitlab-Token validation failed"),
    case(pytest.mark.go_github, "go", "go-github", "github", "signature check failed"),
]
ALL = [*VERIFYING, case(pytest.mark.github_api, "java", "github-api", "github", None)]
COMMANDS = {"node": ["node", "receiver.js"], "go": ["./receiver"], "java": ["java", "-cp", ".:lib/*", "Receiver"]}


@pytest.fixture
def receiver(request, tmp_path):
    program, path, format_name, rejection = request.param
    port, events = free_port(), tmp_path / "events"
    events.touch()
    env = environment(PORT=str(port), SECRET=SECRET, EVENTS=str(events))
    with server(COMMANDS[program], port, tmp_path / "log", cwd=installed(program), env=env):
        yield Receiver(f"http://127.0.0.1:{port}/{path}", format_name, rejection, events)


def push_line(repository, push):
    return f"push {repository.full_name} {push.ref} {push.after} {push.commit or ''}".strip()


def ref_line(repository, push):
    event = "create" if push.before == ZERO else "delete"
    return f"{event} {repository.full_name} {'tag' if push.is_tag else 'branch'} {push.short_ref}"


@pytest.mark.parametrize("receiver", ALL, indirect=True)
def test_reads_every_kind_of_push(receiver, repository, clone):
    repository.add_endpoint(receiver.url, receiver.format, *all_events(receiver.format))
    pushes = list(every_kind_of_push(clone))
    repository.assert_published(len(pushes))

    # Gitea sends no push for a deleted branch, and GitLab has no create or delete events.
    as_push = [push for push in pushes if receiver.format != "gitea" or push.name != "delete branch"]
    as_ref = [push for push in pushes if receiver.format != "gitlab" and ZERO in (push.before, push.after)]
    lines = receiver.lines()
    assert [line for line in lines if line.startswith("push")] == [push_line(repository, push) for push in as_push]
    assert [line for line in lines if not line.startswith("push")] == [ref_line(repository, push) for push in as_ref]


@pytest.mark.parametrize("receiver", VERIFYING, indirect=True)
def test_rejects_a_wrong_secret(receiver, repository, clone):
    repository.add_endpoint(receiver.url, receiver.format, secret="wrong-secret")
    clone.commit("Initial commit", "README.md")
    clone.push("first push")

    [delivery] = repository.finished_deliveries(1)
    assert delivery["status"] == "failed"
    assert receiver.rejection in repository.attempts(delivery)[-1]["response_body"]
    assert receiver.lines() == []


@pytest.mark.parametrize("receiver", ALL, indirect=True)
def test_accepts_endpoint_test(receiver, surehook, repository, clone):
    clone.commit("Initial commit", "README.md")
    push = clone.push("first push")
    repository.add_endpoint(receiver.url, receiver.format)

    assert surehook("endpoint", "test", repository.name)["accepted"]
    assert push.commit not in receiver.events.read_text()
    assert surehook("endpoint", "test", repository.name, "--latest")["accepted"]
    assert receiver.lines()[-1] == push_line(repository, push)
