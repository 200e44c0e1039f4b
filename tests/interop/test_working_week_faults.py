"""Each of ten faults on a real Gitea and Buildbot sends one message, although no earlier one is repaired.

A redeployment of the CI server and a reboot of surehook send none.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass
from http import HTTPStatus

import pytest
from harness import team as teams
from harness.history import Clone
from harness.processes import free_port, wait_for
from harness.web import recorder
from harness.work import (
    PUSH,
    assert_no_further_message,
    commit_and_push,
    expect_missing_build,
    open_pull_request,
    push_and_build,
    push_code_and_then_docs,
    wait_for_builds,
    wait_for_message,
)

pytestmark = pytest.mark.working_week

# An outage of over a minute counts as one in which webhooks were missed.
REBOOT_S = 65
REDEPLOYMENT_S = 45


@dataclass
class Fault:
    """It is planted once the faults in `after` have sent their messages. Its message has this kind and these words."""

    name: str
    plant: Callable
    after: list[str]
    kind: str
    words: list[str]

    def is_reported_by(self, message):
        return message["kind"] == self.kind and all(word in message["details"] for word in self.words)


def refuse_as_too_large(team, clone):
    team.refusals[f"acme/{clone.directory.name}"] = HTTPStatus.REQUEST_ENTITY_TOO_LARGE
    commit_and_push(clone)


def ignore_pushes(team, clone):
    (team.buildbot.directory / "ignore-push-billing").touch()
    commit_and_push(clone)


def hang_builds(team, clone):
    (team.buildbot.directory / "hang-search").touch()
    commit_and_push(clone)


def ignore_pull_requests(team, clone):
    """The build of the branch must not hide that of the pull request."""
    (team.buildbot.directory / "ignore-pull_request-mobile").touch()
    push_and_build(team, clone, "unbuilt")
    open_pull_request(team.developer, "mobile", "unbuilt")


def ignore_pushes_again(team, clone):
    """The repository works on another branch, and then fails again."""
    (team.buildbot.directory / "ignore-push-billing").unlink()
    clone.git("switch", "--create", "works", "HEAD~1")
    push_and_build(team, clone, "works")
    (team.buildbot.directory / "ignore-push-billing").touch()
    commit_and_push(clone, "works")


def stop_the_deployment_server(team, clone):
    with recorder(free_port()) as (url, requests):
        team.surehook("endpoint", "add", "deploy", "--repo=acme/site", "--url", url, "--allow-private")
        push_and_build(team, clone)
        wait_for("the deployment", lambda: requests)
    commit_and_push(clone)


def push_and_capture(team, clone):
    commit = commit_and_push(clone)
    repository = f"--repo=acme/{clone.directory.name}"
    wait_for("the push to be captured", lambda: commit in str(team.surehook("event", "list", repository)))


def change_the_secret(team, clone):
    (team.buildbot.directory / "secret").write_text("another secret")
    push_and_capture(team, clone)


def disable_the_webhook(team, clone):
    """It is the last fault with a push, because every repository that is pushed to afterward is affected too."""
    team.forge.request("PATCH", team.hook_path, {"active": False})
    for _ in range(4):
        push_and_capture(team, clone)


def revoke_the_token(team):
    team.reader.manage_tokens("DELETE", "/first")


def redeploy_the_ci(team: teams.Team, clones: dict[str, Clone]) -> None:
    """Meanwhile, the proxy responds to one push with 404, and to another with 500."""
    team.refusals.update({"acme/api": HTTPStatus.NOT_FOUND, "acme/billing": HTTPStatus.INTERNAL_SERVER_ERROR})
    back_at = time.monotonic() + REDEPLOYMENT_S
    commits = {name: commit_and_push(clones[name]) for name in ("api", "billing")}
    time.sleep(max(back_at - time.monotonic(), 0))
    team.refusals.clear()
    for name, commit in commits.items():
        wait_for_builds(team, name, commit, PUSH)


def reboot(team: teams.Team, clone: Clone) -> None:
    """Stops surehook and its database. A push whose webhook is lost meanwhile is still built."""
    with team.stopped():
        commit = commit_and_push(clone)
        time.sleep(REBOOT_S)
    wait_for_builds(team, clone.directory.name, commit, PUSH)


def ten_faults(team, clones):
    def at(name, plant):
        return lambda: plant(team, clones[name])

    missing = "build_missing"
    return [
        Fault("413", at("api", refuse_as_too_large), [], "endpoint_failing", ["acme/api", "HTTP 413"]),
        Fault("ignored", at("billing", ignore_pushes), [], missing, ["acme/billing", "main", "no status"]),
        Fault("hang", at("search", hang_builds), ["ignored"], missing, ["acme/search", "no result"]),
        Fault("second 413", at("web", refuse_as_too_large), ["413"], "endpoint_failing", ["acme/web", "HTTP 413"]),
        Fault("down", at("site", stop_the_deployment_server), ["413"], "circuit_open", ["acme/site", "refused"]),
        Fault("pull request", at("mobile", ignore_pull_requests), ["hang"], missing, ["acme/mobile", "no status"]),
        Fault("again", at("billing", ignore_pushes_again), ["pull request"], missing, ["acme/billing", "works"]),
        Fault(
            "secret",
            at("shop", change_the_secret),
            ["second 413", "again", "down"],
            "endpoint_failing",
            ["acme/shop", "HTTP 400"],
        ),
        Fault("no webhook", at("handbook", disable_the_webhook), ["secret"], "forge_hooks_rejected", ["acme/handbook"]),
        Fault("token", lambda: revoke_the_token(team), ["no webhook"], "forge_rejected", ["acme: ", "401"]),
    ]


def test_each_of_ten_faults_sends_one_message(tmp_path):
    repositories = ["api", "web", "billing", "search", "site", "mobile", "shop"]
    with teams.start(tmp_path, repositories) as (team, clones):
        redeploy_the_ci(team, clones)
        reboot(team, clones["mobile"])
        assert_no_further_message(team, 0)

        # The refused pushes then become dead letters during the test, which must send no second message.
        team.surehook("endpoint", "set", "ci", "--retry-max-delay=60s")
        push_and_capture(team, clones["handbook"])
        faults = ten_faults(team, clones)
        planted_at, reported = {}, []
        while len(reported) < len(faults):
            for fault in faults:
                if fault.name not in planted_at and set(fault.after) <= set(reported):
                    fault.plant()
                    planted_at[fault.name] = time.time()
            waiting = [fault for fault in faults if fault.name in planted_at and fault.name not in reported]
            request = wait_for_message(team, len(reported), f"one of {[fault.name for fault in waiting]}")
            message = request.payload
            matches = [fault.name for fault in waiting if fault.is_reported_by(message)]
            assert message["state"] == "open" and len(matches) == 1, f"{message['kind']}: {message['details']}"
            reported += matches
            delay_s = request.received_at - planted_at[matches[0]]
            print(f"{matches[0]}: {message['kind']} ({message['cause']}) after {delay_s:.0f} s: {message['details']}")

        assert_no_further_message(team, len(faults))
        assert len({each.payload["dedup_key"] for each in team.messages}) == len(faults)
        assert team.surehook("dlq", "list")


def test_code_that_a_path_filter_in_buildbot_hides_is_reported(tmp_path):
    """With `onlyIncludePushCommit`, the filter sees only the last commit. The guide warns of this."""
    with teams.start(tmp_path, ["app"]) as (team, clones):
        (team.buildbot.directory / "skip-docs-commits").touch()
        push_and_build(team, clones["app"])
        _, docs = push_code_and_then_docs(clones["app"])
        expect_missing_build(team, "acme/app", docs[:7])
        assert team.buildbot.build_counts() == {"acme/app": 1}
