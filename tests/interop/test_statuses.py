"""Third-party GitHub clients and `surehook receive` report commit statuses.

Each client takes OWNER NAME SHA, $API and $TOKEN. It prints the repository's name, the states of two statuses that it
creates, each listed status, and the commit's state.
"""

import urllib.error
import urllib.request
from pathlib import Path

import pytest
from harness.api import Api
from harness.dashboard import Dashboard
from harness.history import Clone
from harness.processes import environment, free_port, installed, run, server, wait_for
from harness.surehook import SECRET, Repository, Surehook
from harness.web import call

PYGITHUB = ["bin/python", "statuses.py"]
CLIENTS = [
    pytest.param("go", ["./receiver"], marks=pytest.mark.go_github),
    pytest.param("java", ["java", "-cp", ".:lib/*", "Statuses"], marks=pytest.mark.github_api),
    pytest.param("pygithub", PYGITHUB, marks=pytest.mark.pygithub),
]
REPORTED = [
    "pending",
    "success",
    "success ci/test <b>café https://ci.example.com/1",
    "pending ci/test <b>café https://ci.example.com/1",
    "success",
]


@pytest.mark.parametrize(("program", "command"), CLIENTS)
def test_a_client_creates_and_reads_statuses(program, command, surehook, tmp_path):
    repository = Repository(surehook, f"statuses-{program}")
    clone = Clone(tmp_path / "clone", repository.remote)
    clone.commit("Initial commit", "README.md")
    commit = clone.push("first push").commit
    env = environment(API=surehook.status_url, TOKEN=repository.status_token())
    assert run([*command, "team", repository.name, commit], cwd=installed(program), env=env).splitlines() == [
        repository.name,
        *REPORTED,
    ]


@pytest.mark.pygithub
@pytest.mark.parametrize(
    ("name", "paths"),
    [
        ("solo", ["solo", "surehook/solo"]),
        ("org/team/deep", ["org/team/deep", "org~team/deep"]),
        ("mirrors/followed", ["mirrors/followed"]),
    ],
)
def test_pygithub_reaches_every_kind_of_repository(name, paths, surehook, tmp_path):
    is_followed = name.startswith("mirrors/")
    hosted = "upstream/followed" if is_followed else name
    surehook("repo", "create", hosted)
    pusher = surehook("token", "create", "--push", hosted)["token"]
    clone = Clone(tmp_path / "clone", f"http://team:{pusher}@127.0.0.1:{surehook.port}/{hosted}.git")
    commits = []
    for path in paths:
        clone.commit(f"For {path}", "README.md")
        commits.append(clone.push("update").commit)
    if is_followed:
        surehook("repo", "follow", (tmp_path / "clone").as_uri(), "--name", name)
    env = environment(API=surehook.status_url, TOKEN=surehook("token", "create", "--status", name)["token"])

    def report(path, ref, status=0):
        return run([*PYGITHUB, path, ref], status, cwd=installed("pygithub"), env=env).splitlines()[1:]

    for path, ref in zip(paths, [*commits[:-1], "main"], strict=True):
        assert report(path, ref) == REPORTED
        assert report(path, "1" * 40, status=1) == [f"422 No commit found for SHA: {'1' * 40}"]


@pytest.mark.receive
def test_the_receiver_links_its_log_for_those_who_hold_a_token(surehook, repository, clone, tmp_path):
    port, token = free_port(), tmp_path / "token"
    token.write_text(repository.status_token())
    Api.admin(surehook)("PATCH", f"/repositories/{repository.full_name}", {"public_read": True})
    report = ["--status-url", surehook.status_url, "--status-token-file", token]
    command = [*surehook.command, "receive", f"--listen=127.0.0.1:{port}", f"--secret={SECRET}", "--exec=echo built"]
    with server([*command, *report], port, tmp_path / "log"):
        repository.add_endpoint(f"http://127.0.0.1:{port}/", "native", "--expect-status=surehook/receive")
        clone.commit("Initial commit", "README.md")
        commit = clone.push("first push").commit
        wait_for("the build", lambda: repository.build_states() == ["finished"])

        url = f"{surehook.status_url}/repos/{repository.full_name}/commits/{commit}/status"
        [status] = call(url, Authorization=f"token {token.read_text()}")["statuses"]
        assert status["state"] == "success"
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(status["target_url"]) as log:
            assert log.read() == b"built\n"
        with pytest.raises(urllib.error.HTTPError, match="401"):
            call(url)


@pytest.mark.receive
def test_the_dashboard_restarts_a_build_whose_webhook_the_receiver_has_accepted(
    surehook: Surehook, repository: Repository, clone: Clone, tmp_path: Path
) -> None:
    port, token, runs = free_port(), tmp_path / "token", tmp_path / "runs"
    token.write_text(repository.status_token())
    command = [*surehook.command, "receive", f"--listen=127.0.0.1:{port}", f"--secret={SECRET}"]
    command.append(f"--exec=echo built >> {runs}")
    missing = f"builds?state=missing&endpoint={repository.name}"

    # Without a status URL, the receiver reports nothing.
    with server(command, port, tmp_path / "first.log"):
        options = ["--expect-status=surehook/receive", "--expect-within=1s"]
        repository.add_endpoint(f"http://127.0.0.1:{port}/", "native", *options)
        clone.commit("Initial commit", "README.md")
        commit = clone.push("first push").commit
        wait_for("the first run", runs.exists)
        wait_for("the missing build", lambda: repository.build_states() == ["missing"])

    report = ["--status-url", surehook.status_url, "--status-token-file", token]
    with server([*command, *report], port, tmp_path / "second.log"):
        dashboard = Dashboard(surehook)
        dashboard.press(dashboard.row(missing, commit[:7]), "Redeliver with a new id")
        wait_for("the second run", lambda: runs.read_text() == "built\n" * 2)
        wait_for("the result", lambda: repository.build_states() == ["finished"])

    responses = [repository.attempts(delivery)[-1]["status_code"] for delivery in repository.finished_deliveries(1)]
    assert responses == [202, 202]
    assert dashboard.row(missing, commit[:7]) == ""
