"""A team's ordinary work on a real Gitea and Buildbot sends no alert, and each planted fault sends one."""

import time
from contextlib import suppress
from urllib.error import HTTPError

import pytest
from harness import team as teams
from harness.history import Clone
from harness.processes import wait_for

pytestmark = pytest.mark.working_week

REPOSITORIES = ["api", "web", "billing", "search", "manual"]
PUSH = "buildbot/test"
PULL_REQUEST = "buildbot/pull_request/test"
# Long enough for a deadline, the health check after it, and the gathering of an alert.
QUIET_S = teams.DEADLINE_S + 45


def head(clone):
    return clone.git("rev-parse", "HEAD")


def commit_and_push(clone, branch="main"):
    clone.commit(f"Work on {clone.directory.name} {branch}", f"{branch}.txt")
    clone.git("push", "--force", "origin", f"HEAD:refs/heads/{branch}")
    return head(clone)


def wait_for_builds(team, name, commit, context, count=1):
    def results():
        statuses = team.forge.request("GET", f"repos/acme/{name}/statuses/{commit}?limit=50")
        return [status for status in statuses if (status["context"], status["status"]) == (context, "success")]

    wait_for(f"{context} of {commit} in {name}", lambda: len(results()) >= count)


def push_and_build(team, clone, branch="main"):
    commit = commit_and_push(clone, branch)
    wait_for_builds(team, clone.directory.name, commit, PUSH)
    return commit


def open_pull_request(account, name, branch, title="Change something"):
    return account.request("POST", f"repos/acme/{name}/pulls", {"head": branch, "base": "main", "title": title})[
        "number"
    ]


def merge(team, clone, number, style):
    """Merges a pull request, deletes its branch, and waits for the build of main."""
    name = clone.directory.name

    def attempt():
        # Gitea refuses until it has checked for conflicts.
        with suppress(HTTPError):
            options = {"Do": style, "delete_branch_after_merge": True}
            team.developer.request("POST", f"repos/acme/{name}/pulls/{number}/merge", options)
            return True

    wait_for("the merge", attempt)
    clone.git("switch", "main")
    clone.git("pull", "origin", "main")
    wait_for_builds(team, name, head(clone), PUSH)


def work_on_branches(team, clone):
    # The first commit predates the CI server, so it never had a build.
    clone.git("push", "origin", "main:refs/heads/release/0.9")
    built = push_and_build(team, clone)
    clone.git("push", "origin", "main:refs/heads/release/1.0")
    team.developer.request("PATCH", "repos/acme/api/branches/release/1.0", {"name": "release/1.x"})

    clone.git("tag", "--annotate", "--message=Release", "v1.0")
    clone.git("tag", "nightly")
    clone.git("push", "origin", "v1.0", "nightly")
    wait_for_builds(team, "api", built, PUSH, count=3)
    clone.git("push", "origin", ":nightly", ":release/0.9")

    clone.git("switch", "--create", "topic")
    first = push_and_build(team, clone, "topic")
    clone.git("commit", "--amend", "--message=Amended")
    push_and_build(team, clone, "topic")
    clone.git("push", "--force", "origin", f"{first}:refs/heads/topic")
    clone.git("switch", "main")
    clone.git("merge", "--ff-only", first)
    clone.git("push", "origin", "main")
    wait_for_builds(team, "api", first, PUSH, count=2)
    clone.git("push", "origin", ":topic")


def work_on_pull_requests(team, clone):
    clone.git("switch", "--create", "feature")
    commit = push_and_build(team, clone, "feature")
    number = open_pull_request(team.developer, "web", "feature")
    wait_for_builds(team, "web", commit, PULL_REQUEST)
    wait_for_builds(team, "web", push_and_build(team, clone, "feature"), PULL_REQUEST)
    team.developer.request("POST", f"repos/acme/web/issues/{number}/comments", {"body": "Looks good."})
    merge(team, clone, number, "squash")

    # Many teams build no drafts.
    ignored = team.master / "ignore-pull_request-web"
    ignored.touch()
    clone.git("switch", "--create", "draft")
    push_and_build(team, clone, "draft")
    number = open_pull_request(team.developer, "web", "draft", "WIP: Try something")
    commit = push_and_build(team, clone, "draft")
    wait_until_delivered(team)
    ignored.unlink()
    team.developer.request("PATCH", f"repos/acme/web/pulls/{number}", {"title": "Try something"})
    wait_for_builds(team, "web", commit, PULL_REQUEST)
    team.developer.request("PATCH", f"repos/acme/web/pulls/{number}", {"state": "closed"})
    team.developer.request("PATCH", f"repos/acme/web/pulls/{number}", {"state": "open"})
    wait_for_builds(team, "web", commit, PULL_REQUEST, count=2)
    merge(team, clone, number, "merge")


def work_in_a_fork(team, upstream):
    team.contributor.request("POST", "repos/acme/web/forks", {})
    fork = Clone(team.directory / "fork", "origin")
    fork.git("remote", "add", "origin", team.contributor.remote("contributor/web"))
    fork.git("pull", "origin", "main")
    commit = commit_and_push(fork, "fix")
    number = open_pull_request(team.contributor, "web", "contributor:fix")
    wait_for_builds(team, "web", commit, PULL_REQUEST)
    wait_for_builds(team, "web", commit_and_push(fork, "fix"), PULL_REQUEST)
    merge(team, upstream, number, "rebase")


def work_during_a_restart(team, clone):
    with team.stopped():
        pushed = commit_and_push(clone)
        clone.git("switch", "--create", "unseen")
        proposed = commit_and_push(clone, "unseen")
        number = open_pull_request(team.developer, "billing", "unseen")
        # Gitea sends its webhooks from a queue, and does not retry them.
        time.sleep(5)
    wait_for_builds(team, "billing", pushed, PUSH)
    wait_for_builds(team, "billing", proposed, PULL_REQUEST)
    merge(team, clone, number, "squash")


def renew_the_token(team, clone):
    team.reader.manage_tokens("DELETE", "/first")
    commit = commit_and_push(clone)
    # Some requests fail before the operator has saved the new token.
    time.sleep(2 * teams.INTERVAL_S)
    team.write_token("second")
    team.surehook("forge", "set", "acme", "--token-file", str(team.directory / "token.txt"))
    wait_for_builds(team, "search", commit, PUSH)


def wait_until_delivered(team):
    wait_for("the deliveries", lambda: not team.surehook("delivery", "list", "--state=pending"))


def summaries(team):
    return [(each.payload["state"], each.payload["kind"], each.payload["details"]) for each in team.messages]


def expect_one_message(team, name):
    count = len(team.messages)
    wait_for(f"a message about {name}", lambda: len(team.messages) > count)
    [(state, kind, details)] = summaries(team)[count:]
    assert state == "open" and f"acme/{name}" in details, (state, kind, details)
    print(f"{kind}: {details}")
    return kind


def plant_faults(team, clones):
    """Yields the repository of each fault. None is repaired, so every alert stays open."""
    (team.master / "ignore-push-billing").touch()
    commit_and_push(clones["billing"])
    yield "billing"

    (team.master / "hang-search").touch()
    commit_and_push(clones["search"])
    yield "search"

    # The build of the branch must not hide that of the pull request.
    (team.master / "ignore-pull_request-web").touch()
    push_and_build(team, clones["web"], "unbuilt")
    open_pull_request(team.developer, "web", "unbuilt")
    yield "web"

    # A repository works again on another branch, and then fails again.
    (team.master / "ignore-push-billing").unlink()
    clones["billing"].git("switch", "--create", "works", "HEAD~1")
    push_and_build(team, clones["billing"], "works")
    (team.master / "ignore-push-billing").touch()
    commit_and_push(clones["billing"], "works")
    yield "billing"

    team.forge.request("PATCH", team.hook_path, {"active": False})
    for _ in range(4):
        push_and_build(team, clones["manual"])
    yield "manual"


def test_ordinary_work_sends_no_alert_and_each_fault_sends_one(tmp_path):
    with teams.start(tmp_path, REPOSITORIES) as (team, clones):
        work_on_branches(team, clones["api"])
        work_on_pull_requests(team, clones["web"])
        work_in_a_fork(team, clones["web"])
        work_during_a_restart(team, clones["billing"])
        renew_the_token(team, clones["search"])
        wait_for_builds(team, "new", head(team.create_repository("new")), PUSH)
        wait_until_delivered(team)
        time.sleep(QUIET_S)
        assert summaries(team) == []
        assert team.surehook("alert", "list") == []
        for endpoint in ("pushes", "pull-requests"):
            states = {build["state"] for build in team.surehook("build", "list", "--endpoint", endpoint)}
            assert "finished" in states and states <= {"finished", "dismissed"}, endpoint
        [event, *_] = team.surehook("event", "list", "--repo=acme/api")
        assert '"developer"' in str(team.surehook("event", "show", event["event_id"])).replace("'", '"')

        kinds = [expect_one_message(team, name) for name in plant_faults(team, clones)]
        time.sleep(QUIET_S)
        assert len(team.messages) == 5, summaries(team)
        assert kinds[:4] == ["build_missing"] * 4
        assert len({each.payload["dedup_key"] for each in team.messages}) == 5
