"""Buildbot keeps its own webhook in a real Gitea, and surehook sends only the webhooks whose builds are missing."""

import time
from http import HTTPStatus
from pathlib import Path

import pytest
import test_working_week as week
from harness import team as teams
from harness.history import Clone
from harness.processes import wait_for
from harness.work import (
    PULL_REQUEST,
    PUSH,
    QUIET_S,
    assert_quiet,
    commit_and_push,
    head,
    open_pull_request,
    push_and_build,
    summaries,
    wait_for_builds,
)

pytestmark = pytest.mark.working_week

OUTAGE_S = 60


def work_for_a_week(team: teams.Team, clones: dict[str, Clone]) -> None:
    clones["search"].commit("Try the guide", "first.c")
    assert "passed" in team.push_and_wait_as_developer(clones["search"])
    week.work_on_branches(team, clones["api"])
    week.work_on_pull_requests(team, clones["web"])
    week.work_in_a_fork(team, clones["web"])
    week.work_during_a_restart(team, clones["billing"])
    week.renew_the_token(team, clones["search"])
    week.work_without_builds(team, clones["tools"], clones["handbook"])
    wait_for_builds(team, "new", head(team.create_repository("new")), PUSH)
    build_each_kind_once(team, clones["shop"])


def build_each_kind_once(team: teams.Team, clone: Clone) -> None:
    built = push_and_build(team, clone)
    clone.git("push", "origin", "HEAD:refs/tags/v0.9")
    wait_for_builds(team, "shop", built, PUSH, count=2)
    clone.git("switch", "--create", "earlier")
    proposed = push_and_build(team, clone, "earlier")
    open_pull_request(team.developer, "shop", "earlier")
    wait_for_builds(team, "shop", proposed, PULL_REQUEST)
    clone.git("switch", "main")


def work_during_an_outage(team: teams.Team, clone: Clone) -> list[tuple[str, str]]:
    """Returns the newest commit of each ref, with the context of the build that it needs."""
    team.refusals["acme/shop"] = HTTPStatus.BAD_GATEWAY
    with team.buildbot_stopped():
        back_at = time.monotonic() + OUTAGE_S
        tagged = commit_and_push(clone)
        clone.git("push", "origin", "HEAD:refs/tags/v1.0")
        commit_and_push(clone)
        clone.git("switch", "--create", "topic")
        commit_and_push(clone, "topic")
        open_pull_request(team.developer, "shop", "topic")
        proposed = commit_and_push(clone, "topic")

        wait_for("surehook's first attempt", lambda: team.sent)
        team.server.kill()
        with team.stopped():
            clone.git("switch", "main")
            newest = commit_and_push(clone)
        time.sleep(max(back_at - time.monotonic(), 0))
    team.refusals.clear()
    return [(tagged, PUSH), (newest, PUSH), (proposed, PUSH), (proposed, PULL_REQUEST)]


def test_nothing_is_sent_until_an_outage_and_then_each_ref_is_built_once(tmp_path: Path) -> None:
    repositories = ["api", "web", "billing", "search", "tools", "shop"]
    with teams.start(tmp_path, repositories, keeps_own_webhook=True) as (team, clones):
        work_for_a_week(team, clones)
        assert_quiet(team)
        assert team.sent == []
        assert team.surehook("delivery", "list", "--state=delivered") == []
        print(f"builds in the ordinary week: {team.buildbot.build_counts().total()}")

        earlier_builds = team.buildbot.build_counts()["acme/shop"]
        needed = work_during_an_outage(team, clones["shop"])
        for commit, context in needed:
            wait_for_builds(team, "shop", commit, context)
        # Only time can show that no further build or page follows.
        time.sleep(QUIET_S)
        print(f"requests: {len(team.sent)}; messages: {summaries(team)}")
        print(team.run_as_operator("surehook endpoint show ci; surehook endpoint show ci-pull-requests"))
        assert team.buildbot.build_counts()["acme/shop"] == earlier_builds + len(needed)
        # The outage itself is reported if the attempts fail for over a minute.
        assert {kind for _, kind, _ in summaries(team)} <= {"circuit_open", "endpoint_failing"}
        assert team.surehook("build", "list", "--state=missing") == []
