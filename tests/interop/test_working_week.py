"""A team's ordinary work on a real Gitea and Buildbot sends no alert, and needs no more builds than before."""

import time

import pytest
from harness import team as teams
from harness.buildbot import WORKERS, replace_once
from harness.history import Clone
from harness.processes import wait_for
from harness.work import (
    POLL_PAUSE_S,
    PULL_REQUEST,
    PUSH,
    assert_no_further_message,
    assert_no_more_builds,
    assert_quiet,
    commit_and_push,
    expect_missing_build,
    head,
    merge,
    open_pull_request,
    push,
    push_and_build,
    push_code_and_then_docs,
    statuses,
    summaries,
    wait_for_builds,
    wait_until_delivered,
)

pytestmark = pytest.mark.working_week

# Buildbot's defaults: it builds every commit of a push, and reports nothing until a build starts.
PLAIN_SETTINGS = replace_once(teams.BUILDBOT_SETTINGS, '"onlyIncludePushCommit": True,', "")
PLAIN_SETTINGS = replace_once(PLAIN_SETTINGS, "reporters.BuildRequestGenerator(), ", "")
BOTH_SETTINGS = pytest.mark.parametrize("settings", [teams.BUILDBOT_SETTINGS, PLAIN_SETTINGS], ids=["guide", "plain"])
BURST_PULL_REQUESTS = 10
BURST_BUILD_S = teams.DEADLINE_S // 2
# Messages and files for which the team's Buildbot builds nothing.
SKIPPED = [
    ("Reformat [skip ci]", "style.c"),
    ("Set the version [ci-skip]", "version.c"),
    ("Fix a typo", "docs/use.txt"),
]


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
    clone.git("switch", "--create", "draft")
    push_and_build(team, clone, "draft")
    number = open_pull_request(team.developer, "web", "draft", "WIP: Try something")
    commit = push_and_build(team, clone, "draft")
    wait_until_delivered(team)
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


def work_without_builds(team, clone, handbook):
    commit_and_push(handbook)
    commit_and_push(handbook, "chapter")
    open_pull_request(team.developer, "handbook", "chapter")

    push_and_build(team, clone)
    skipped = []
    for number, (message, path) in enumerate(SKIPPED):
        clone.git("switch", "--create", f"skipped-{number}", "main")
        clone.commit(message, path)
        skipped.append(push(clone, f"skipped-{number}"))
        open_pull_request(team.developer, "tools", f"skipped-{number}")
    # Each has its own branch, because a later push to the same branch could hide a false alert.
    for number, (message, path) in enumerate(SKIPPED):
        clone.git("switch", "--create", f"built-{number}", "main")
        push_and_build(team, clone, f"built-{number}")
        clone.commit(message, path)
        skipped.append(push(clone, f"built-{number}"))
    clone.git("switch", "main")
    return skipped


def open_a_burst(team, clone):
    """Does what a dependency bot does. Returns the commits, each of which needs two builds."""
    commits = {}
    for number in range(BURST_PULL_REQUESTS):
        branch = f"update-{number}"
        clone.git("switch", "--create", branch, "main")
        clone.commit(f"Update dependency {number}", "dependencies.lock")
        commits[branch] = head(clone)
    # The webhooks must arrive together. A slow Gitea would spread them so far that no queue forms.
    for endpoint in teams.CI_ENDPOINTS:
        team.surehook("endpoint", "pause", endpoint)
    for branch in commits:
        clone.git("push", "origin", branch)
        open_pull_request(team.developer, clone.directory.name, branch)
    for endpoint in teams.CI_ENDPOINTS:
        team.surehook("endpoint", "resume", endpoint)
    return list(commits.values())


def test_ordinary_work_sends_no_alert(tmp_path):
    with teams.start(tmp_path, ["api", "web", "billing", "search"]) as (team, clones):
        direct = team.start_direct_buildbot(teams.BUILDBOT_SETTINGS)
        clones["search"].commit("Try the guide", "first.c")
        assert "passed" in team.push_and_wait_as_developer(clones["search"])
        work_on_branches(team, clones["api"])
        work_on_pull_requests(team, clones["web"])
        work_in_a_fork(team, clones["web"])
        work_during_a_restart(team, clones["billing"])
        renew_the_token(team, clones["search"])
        new = team.create_repository("new")
        wait_for_builds(team, "new", head(new), PUSH)
        new.commit_many(100)
        wait_for_builds(team, "new", push(new), PUSH)

        assert_quiet(team)
        assert_no_more_builds(team, direct)
        assert team.buildbot.build_counts()["acme/new"] == 2
        events = team.surehook("event", "list", "--repo=acme/api", "--limit=1000")
        push_ids = [event["event_id"] for event in events if event["event_type"] == "RepositoryPushed"]
        assert push_ids
        for event_id in push_ids:
            payload = team.surehook("event", "show", event_id)["payload"]
            assert payload["pusher"] and payload["pusher"]["name"] == "developer", payload


@BOTH_SETTINGS
def test_skipped_work_and_a_long_queue_send_no_alert(tmp_path, settings):
    with teams.start(tmp_path, ["tools", "app"], settings) as (team, clones):
        direct = team.start_direct_buildbot(settings)
        is_guide = settings == teams.BUILDBOT_SETTINGS
        if not is_guide:
            for master in (team.buildbot, direct):
                (master.directory / "skip-docs-commits").touch()
        skipped = work_without_builds(team, clones["tools"], clones["handbook"])
        code, docs = push_code_and_then_docs(clones["tools"])
        built, unbuilt = (docs, code) if is_guide else (code, docs)
        wait_for_builds(team, "tools", built, PUSH)

        (team.buildbot.directory / "duration").write_text(str(BURST_BUILD_S))
        for commit in open_a_burst(team, clones["app"]):
            wait_for_builds(team, "app", commit, PUSH)
            wait_for_builds(team, "app", commit, PULL_REQUEST)
        print(f"longest wait in the queue: {team.buildbot.longest_wait_s()} s")

        assert_quiet(team)
        assert_no_more_builds(team, direct)
        assert team.buildbot.longest_wait_s() > teams.DEADLINE_S
        assert team.buildbot.build_counts()["acme/app"] == 2 * BURST_PULL_REQUESTS
        assert [commit for commit in [*skipped, unbuilt] if statuses(team, "tools", commit)] == []


@BOTH_SETTINGS
def test_an_unbuilt_tag_and_dead_workers_send_one_alert_each(tmp_path, settings):
    with teams.start(tmp_path, ["library", "app"], settings) as (team, clones):
        library = clones["library"]
        (team.buildbot.directory / "ignore-tag-library").touch()
        library.commit("Release 2.0", "version.c")
        library.git("tag", "--annotate", "--message=Release", "v2.0")
        library.git("push", "--follow-tags", "origin", "main")
        wait_for_builds(team, "library", head(library), PUSH)
        assert summaries(team) == []
        expect_missing_build(team, "acme/library", "v2.0")

        (team.buildbot.directory / "duration").write_text(str(BURST_BUILD_S))
        commits = open_a_burst(team, clones["app"])
        wait_for_builds(team, "app", commits[0], PUSH)

        def is_busy():
            return sum(not build["complete"] for build in team.buildbot.list("builds")) == len(WORKERS)

        wait_for("every worker to be busy", is_busy, POLL_PAUSE_S)
        team.workers.kill()
        assert len(team.messages) == 1, summaries(team)
        expect_missing_build(team, "acme/app")
        assert_no_further_message(team, 2)
