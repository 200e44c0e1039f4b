"""The everyday actions of a team's developers, and the messages that the team receives."""

import time
from contextlib import suppress
from typing import Any
from urllib.error import HTTPError

from .buildbot import Buildbot
from .history import Clone
from .processes import wait_for
from .team import CI_ENDPOINTS, DEADLINE_S, Account, Team
from .web import Request

PUSH = "buildbot/test"
PULL_REQUEST = "buildbot/pull_request/test"
# Long enough for a deadline, the health check after it, and the gathering of an alert.
QUIET_S = DEADLINE_S + 45
# Each poll is a request to Gitea.
POLL_PAUSE_S = 0.5


def head(clone: Clone) -> str:
    return clone.git("rev-parse", "HEAD")


def push(clone: Clone, branch: str = "main") -> str:
    clone.git("push", "--force", "origin", f"HEAD:refs/heads/{branch}")
    return head(clone)


def commit_and_push(clone: Clone, branch: str = "main") -> str:
    clone.commit(f"Work on {clone.directory.name} {branch}", f"{branch}.txt")
    return push(clone, branch)


def push_code_and_then_docs(clone: Clone) -> tuple[str, str]:
    """Pushes both commits at once, and returns them."""
    clone.commit("Add a feature", "feature.c")
    code = head(clone)
    clone.commit("Document the feature", "docs/feature.txt")
    return code, push(clone)


def statuses(team: Team, name: str, commit: str) -> Any:
    return team.forge.request("GET", f"repos/acme/{name}/statuses/{commit}?limit=50")


def wait_for_builds(team: Team, name: str, commit: str, context: str, count: int = 1) -> None:
    def passed() -> int:
        return sum((each["context"], each["status"]) == (context, "success") for each in statuses(team, name, commit))

    wait_for(f"{context} of {commit} in {name}", lambda: passed() >= count, POLL_PAUSE_S)


def push_and_build(team: Team, clone: Clone, branch: str = "main") -> str:
    commit = commit_and_push(clone, branch)
    wait_for_builds(team, clone.directory.name, commit, PUSH)
    return commit


def open_pull_request(account: Account, name: str, branch: str, title: str = "Change something") -> int:
    options = {"head": branch, "base": "main", "title": title}
    return int(account.request("POST", f"repos/acme/{name}/pulls", options)["number"])


def merge(team: Team, clone: Clone, number: int, style: str) -> None:
    """Merges a pull request, deletes its branch, and waits for the build of main."""
    name = clone.directory.name

    def attempt() -> bool:
        # Gitea refuses until it has checked for conflicts.
        with suppress(HTTPError):
            options = {"Do": style, "delete_branch_after_merge": True}
            team.developer.request("POST", f"repos/acme/{name}/pulls/{number}/merge", options)
            return True
        return False

    wait_for("the merge", attempt, POLL_PAUSE_S)
    clone.git("switch", "main")
    clone.git("pull", "origin", "main")
    wait_for_builds(team, name, head(clone), PUSH)


def wait_until_delivered(team: Team) -> None:
    wait_for("the deliveries", lambda: not team.surehook("delivery", "list", "--state=pending"))


def summaries(team: Team) -> list[tuple[str, str, str]]:
    return [(each.payload["state"], each.payload["kind"], each.payload["details"]) for each in team.messages]


def assert_no_further_message(team: Team, count: int) -> None:
    """Only time can show that nothing is sent."""
    time.sleep(QUIET_S)
    assert len(team.messages) == count, summaries(team)


def assert_quiet(team: Team) -> None:
    """No message has been sent, and no build is left that could cause one."""
    wait_until_delivered(team)
    assert_no_further_message(team, 0)
    assert team.surehook("alert", "list") == []
    for endpoint in CI_ENDPOINTS:
        builds = team.surehook("build", "list", "--endpoint", endpoint, "--limit=1000")
        assert any(build["state"] == "finished" for build in builds), endpoint
        assert [build for build in builds if build["state"] not in ("finished", "dismissed")] == []


def assert_no_more_builds(team: Team, direct: Buildbot) -> None:
    """Compares the builds with those that Gitea's own webhook has started for the same work."""
    counts, direct_counts = team.buildbot.build_counts(), direct.build_counts()
    print(f"builds through surehook: {dict(counts)}\nwith Gitea's own webhook: {dict(direct_counts)}")
    assert counts and counts <= direct_counts, (counts, direct_counts)


def wait_for_message(team: Team, index: int, subject: str) -> Request:
    wait_for(f"a message about {subject}", lambda: len(team.messages) > index)
    return team.messages[index]


def expect_missing_build(team: Team, *words: str) -> None:
    """Waits for the next message, which must report a missing build with these words."""
    count, started = len(team.messages), time.monotonic()
    wait_for_message(team, count, words[0])
    [(state, kind, details)] = summaries(team)[count:]
    print(f"{kind} after {time.monotonic() - started:.0f} s: {details}")
    assert (state, kind) == ("open", "build_missing") and all(word in details for word in words), (state, kind, details)
