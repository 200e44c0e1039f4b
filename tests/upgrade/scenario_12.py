"""The part of the scenario that is written against 0.12.0. `scenario` describes its steps."""

import json
from functools import partial
from typing import Any

from installation import Installation, concurrently, http, wait_for
from scenario_1 import OWNED_SECRET, add_endpoint, git_url
from scenario_2 import api, wait_for_push
from scenario_3 import push_hosted, report
from scenario_10 import wait_for_deadline

CONTENTS = ()
PUSHES = 10
# The hosted repositories whose branches and whose tags are deployed.
DEPLOYED, RELEASED = "ci/deployed", "ci/released"
# The options of each deploy hook.
HOOKS = {
    "production": f"--repo {DEPLOYED} --send if-passed --branch main --branch failing --branch building",
    "staging": f"--repo {DEPLOYED} --send latest --branch main --branch develop",
    "publishing": f"--repo {RELEASED} --send if-passed --tag v*",
    "packaging": f"--repo {RELEASED} --send latest --tag v*",
    "preview": f"--repo {RELEASED} --send if-passed --branch preview",
}
# These hooks have pending deliveries in the fixture.
PAUSED_HOOKS = ("staging", "packaging")
# The owner of the managing token. An administrator has added the endpoint with this name.
CUSTOMER = "shopper"
# A managing token cannot name a private address. No event has this endpoint's type, so nothing is sent to its URL.
OWN_SETTINGS = {"url": "https://shopper.invalid/hook", "event_types": ["order.never"], "headers": {"X-Tenant": "12"}}
HELD_ALERT = "alerts WHERE kind = 'deployment_held' AND resolved_at IS NULL"
REQUIRED_ROWS = (
    *(f"deployments WHERE state = '{state}'" for state in ("waiting", "held", "stuck", "cleared", "superseded")),
    "deployments WHERE tag_version IS NOT NULL AND forced_delivery_ids <> '{}'",
    "deployments WHERE tag_version IS NULL AND forced_delivery_ids <> '{}'",
    "deployed_commits",
    "owner_changes",
    "endpoints WHERE rotation_ends_at IS NOT NULL",
)


def deployed_commits(site: Installation, hook: str) -> list[str]:
    """The commits that a hook has received, in their order."""
    return [json.loads(request["body"])["after"] for request in site.receiver.received(hook)]


def is_held_as_first_build(site: Installation, hook: str, commit: str) -> bool:
    """Returns once the commit is sent or so held. Since 0.13.0, a ref's first three builds wait for further checks."""
    refs = f"deployments JOIN endpoints USING (endpoint_id) WHERE name = '{hook}'"
    is_held = f"commit_sha = '{commit}' AND detail LIKE 'fewer than 3 builds%'"
    site.wait_for_rows(1, f"(SELECT FROM {refs} AND (sent_sha = '{commit}' OR {is_held}) LIMIT 1) AS found")
    return site.sql(f"SELECT EXISTS (SELECT FROM {refs} AND {is_held})") == "t"


def set_deadline(site: Installation, hook: str, within_s: int) -> None:
    """A command would push the entries that `interface` reads off the audit log's largest page."""
    site.sql(f"UPDATE endpoints SET expect_within_s = {within_s}, updated_at = clock_timestamp() WHERE name = '{hook}'")


def wait_for_deployment(site: Installation, hook: str, commit: str) -> None:
    """Returns when the hook's last request has this commit, and its result is recorded."""

    def has_arrived() -> bool:
        return deployed_commits(site, hook)[-1:] == [commit]

    if is_held_as_first_build(site, hook, commit):
        # An older status would not do, because one from before the push of a tag is not that tag's.
        within_s = site.sql(f"SELECT expect_within_s FROM endpoints WHERE name = '{hook}'")
        set_deadline(site, hook, 1)
        wait_for(f"{commit} at {hook}", has_arrived)
        set_deadline(site, hook, int(within_s))
    wait_for(f"{commit} at {hook}", has_arrived)
    webhook_id = site.receiver.received(hook)[-1]["headers"]["x-webhook-id"]
    site.wait_for_rows(1, f"outbox_status WHERE delivery_id = '{webhook_id}' AND status = 'published'")


def wait_for_decision(site: Installation, hook: str, commit: str, state: str) -> None:
    decisions = "deployments AS d JOIN endpoints AS e USING (endpoint_id)"
    site.wait_for_rows(1, f"{decisions} WHERE e.name = '{hook}' AND commit_sha = '{commit}' AND d.state = '{state}'")


def push_and_report(site: Installation, address: str, branch: str, state: str) -> str:
    """Pushes a commit to a branch of DEPLOYED, and reports the state of its build."""
    commit = push_hosted(site, address, DEPLOYED, branch)
    wait_for_push(site, commit)
    report(site, address, DEPLOYED, commit, state)
    return commit


def push_passing_tag(site: Installation, address: str, tag: str, date: str | None = None) -> str:
    """Pushes a tag on a new commit to RELEASED, and reports that it has passed. With a date, its id is reproducible."""
    work = site.root / f"work-{RELEASED}"
    if not work.exists():
        site.run("git", "init", work)
    dates = {"GIT_AUTHOR_DATE": date, "GIT_COMMITTER_DATE": date} if date else {}
    site.run("git", "commit", "--allow-empty", "-m", f"Release {tag}", cwd=work, env=site.environment | dates)
    site.run("git", "push", git_url(site, address, RELEASED, "admin"), f"HEAD:refs/tags/{tag}", cwd=work)

    commit = site.run("git", "rev-parse", "HEAD", cwd=work)
    wait_for_push(site, commit)
    report(site, address, RELEASED, commit, "success")
    return commit


def roll_back(site: Installation, hook: str, commit: str) -> None:
    delivery = site.cli(f"delivery list --endpoint {hook} --commit {commit}")[-1]["delivery_id"]
    site.cli(f"delivery redeliver {delivery} --force")


def post_as_customer(site: Installation, address: str, route: str, body: object = None) -> tuple[int, Any]:
    """Returns the status and the body of the response."""
    headers = {"Authorization": f"Bearer {site.credentials['managing']}", "Content-Type": "application/json"}
    status, text, _ = http(f"http://{address}/api/v1/{route}", json.dumps(body or {}).encode(), headers)
    return status, json.loads(text)


def change_as_customer(site: Installation, address: str, route: str, body: object = None) -> Any:
    status, response = post_as_customer(site, address, route, body)
    assert status < 300, f"{route}: {status} {response}"
    return response


def publish_order(site: Installation, number: int) -> None:
    """Its text has whitespace and an order of keys that jsonb would change."""
    payload = f'{{"order":  {number}, "by": "é"}}'
    site.sql(f"SELECT outbox_publish_json('order.placed', '{CUSTOMER}/{number}', '{payload}')")


def serve(site: Installation, address: str) -> None:
    for name in (DEPLOYED, RELEASED):
        site.cli(f"repo create {name}")
    for name, options in HOOKS.items():
        builds = "--expect-status ci/* --expect-within 1h" if "if-passed" in options else ""
        add_endpoint(site, name, f"{options} {builds}")
    site.credentials["viewing"] = site.cli(f"token create --view {DEPLOYED} --note viewing")["token"]
    wait_for_deadline(site, "preview")

    steps = (add_branch_deployments, add_unbuilt_deployment, add_tag_deployments, add_customer)
    concurrently(*(partial(step, site, address) for step in steps))


def add_branch_deployments(site: Installation, address: str) -> None:
    """Production is rolled back. One other branch has failed, one is building, and one has pending pushes."""
    good = site.credentials["good commit"] = push_and_report(site, address, "main", "success")
    for hook in ("production", "staging"):
        wait_for_deployment(site, hook, good)
    bad = site.credentials["bad commit"] = push_and_report(site, address, "main", "success")
    for hook in ("production", "staging"):
        wait_for_deployment(site, hook, bad)
    roll_back(site, "production", good)
    wait_for_deployment(site, "production", good)

    failed = site.credentials["failed commit"] = push_and_report(site, address, "failing", "failure")
    building = site.credentials["building commit"] = push_and_report(site, address, "building", "pending")

    # The second of these pushes supersedes the first.
    site.cli("endpoint pause staging")
    for _ in range(2):
        site.credentials["develop commit"] = push_hosted(site, address, DEPLOYED, "develop")
    wait_for_push(site, site.credentials["develop commit"])

    wait_for_decision(site, "production", failed, "held")
    wait_for_decision(site, "production", building, "waiting")


def add_unbuilt_deployment(site: Installation, address: str) -> None:
    """The CI of RELEASED builds no branch, so this commit is held with a warning."""
    commit = site.push(git_url(site, address, RELEASED, "admin"), "preview", "work-preview")
    site.credentials["preview commit"] = commit
    site.cli("endpoint set preview --expect-within 1s")
    wait_for_decision(site, "preview", commit, "stuck")
    site.wait_for_rows(1, HELD_ALERT)


def add_tag_deployments(site: Installation, address: str) -> None:
    """Both hooks get two versions, and not the backport that follows. One then has a pending rollback."""
    for tag in ("v1.0.0", "v2.0.0"):
        commit = site.credentials[f"{tag} commit"] = push_passing_tag(site, address, tag)
        for hook in ("publishing", "packaging"):
            wait_for_deployment(site, hook, commit)
    site.run("git", "reset", "--hard", site.credentials["v1.0.0 commit"], cwd=site.root / f"work-{RELEASED}")
    lower = push_passing_tag(site, address, "v1.1.0")
    for hook in ("publishing", "packaging"):
        wait_for_decision(site, hook, lower, "superseded")
    site.wait_for_rows(0, "outbox_status WHERE endpoint_name = 'packaging' AND status = 'pending'")

    site.cli("endpoint pause packaging")
    roll_back(site, "packaging", site.credentials["v1.0.0 commit"])


def add_customer(site: Installation, address: str) -> None:
    """The customer adds one endpoint and rotates its secret. It pauses another, which has a dead letter."""
    token = site.cli(f"token create --owner {CUSTOMER} --manage --event-type order.* --note managing")
    site.credentials["managing"] = token["token"]
    settings = OWN_SETTINGS | {"secret": OWNED_SECRET}
    own = change_as_customer(site, address, "endpoints", {"name": "erp", "settings": settings})
    site.credentials["own endpoint"] = own["name"]
    change_as_customer(site, address, f"endpoints/{own['name']}/rotate-secret")

    site.receiver.statuses[CUSTOMER] = 422
    add_endpoint(site, CUSTOMER, f"--owner {CUSTOMER} --event-type order.* --max-attempts 1")
    publish_order(site, 1)
    site.wait_for_rows(1, f"outbox_dlq JOIN endpoints USING (endpoint_id) WHERE name = '{CUSTOMER}'")
    [site.credentials["refused order request"]] = site.receiver.received(CUSTOMER)

    change_as_customer(site, address, f"endpoints/{CUSTOMER}/pause")
    publish_order(site, 2)
    site.wait_for_rows(1, f"outbox_status WHERE endpoint_name = '{CUSTOMER}' AND status = 'pending'")


def leave_pending(site: Installation) -> None:
    for source in REQUIRED_ROWS:
        assert site.sql(f"SELECT EXISTS (SELECT FROM {source})") == "t", source


def finish(_site: Installation) -> None:
    pass


def inspect(site: Installation) -> dict[str, object]:
    lines = [f"endpoint show {name}" for name in ("production", "publishing")]
    lines += [f"{command} list --owner {CUSTOMER}" for command in ("endpoint", "delivery")]
    lines += [f"delivery list --repo {name}" for name in (DEPLOYED, RELEASED)]
    return {line: site.cli(line) for line in lines}


def relocate(_site: Installation, _old_root: str) -> None:
    pass


def resume(site: Installation, address: str) -> None:
    for name in PAUSED_HOOKS:
        site.cli(f"endpoint resume {name}")
    change_as_customer(site, address, f"endpoints/{CUSTOMER}/resume")


def operate(site: Installation, address: str) -> None:
    line = f"status {site.credentials['failed commit']}"
    site.outputs.append(("status COMMIT", json.loads(site.attempt(*site.command(line), "--json").stdout)))
    site.outputs.append(("GET /api/v1/endpoints/NAME", api(site, address, "endpoints/production")))
    rotated = change_as_customer(site, address, f"endpoints/{site.credentials['own endpoint']}/rotate-secret")
    site.outputs.append(("owner-POST /api/v1/endpoints/NAME/rotate-secret", rotated))


def operate_offline(_site: Installation) -> None:
    pass
