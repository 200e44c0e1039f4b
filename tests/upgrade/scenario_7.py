"""The part of the scenario that is written against 0.7.0. `scenario` describes its steps."""

import hmac
import json
from functools import partial

from installation import Installation, concurrently, http
from scenario_1 import add_endpoint
from scenario_2 import page_status, wait_for_push
from scenario_3 import create_upstream, push_hosted, push_upstream, report
from scenario_4 import REVIEWED, report_check_run
from scenario_5 import publish

CONTENTS = ("selective",)
PUSHES = 3
# The hosted repository whose CI has built only main, and the only followed one of the connection `selective`.
USUAL, INCLUDED = "ci/usual", "selective/app"
# These values would take a minute of 404 responses, a killed server, and a forge that is slow to copy a commit.
RARE_ROWS = """
UPDATE outbox_lanes SET overtaken_seq = done_seq + 1
 WHERE endpoint_id = (SELECT endpoint_id FROM endpoints WHERE name = 'unavailable');
INSERT INTO process_starts (process_id, node) VALUES (gen_random_uuid(), 'killed');
UPDATE forge_pull_reads SET seen_head = repeat('f', 40) WHERE number = 99;
"""


def wait_for_build(site: Installation, endpoint: str, commit: str, state: str) -> None:
    builds = "expected_builds AS b JOIN endpoints AS e USING (endpoint_id)"
    site.wait_for_rows(1, f"{builds} WHERE e.name = '{endpoint}' AND commit_sha = '{commit}' AND b.state = '{state}'")


def open_pull_request(site: Installation, address: str, name: str, title: str) -> None:
    """Sends the event twice, as Gitea does if both the organization and the repository have a webhook."""
    repository = {"id": site.receiver.forge.repository(name)["id"], "full_name": name}
    body = json.dumps({"action": "opened", "title": title, "repository": repository}).encode()
    signature = hmac.digest(site.credentials["selective hook secret"].encode(), body, "sha256").hex()
    for level in ("organization", "repository"):
        headers = {
            "Content-Type": "application/json",
            "X-Gitea-Event": "pull_request",
            "X-Gitea-Delivery": f"{title}-{level}",
            "X-Gitea-Signature": signature,
            "X-Gitea-Hook-Installation-Target-Type": level,
        }
        assert http(f"http://{address}/-/hooks/{site.credentials['selective hook id']}", body, headers)[0] == 202


def serve(site: Installation, address: str) -> None:
    steps = (add_usual_builds, add_selection, add_workflow_run)
    concurrently(*(partial(step, site, address) for step in steps), partial(add_disabled_owner, site))


def add_usual_builds(site: Installation, address: str) -> None:
    """The build of main is a precedent, and prevents a rescue for another context. That of staging is unconfirmed."""
    site.cli(f"repo create {USUAL}")
    builds = f"--repo {USUAL} --expect-within 1h --expect-status"
    add_endpoint(site, "usual", f"{builds} ci/* --expect-builds usual")
    add_endpoint(site, "cautious", f"{builds} ci/deploy --send if-missing --branch main")
    site.wait_for_rows(1, "build_checks JOIN endpoints ON endpoint_id = ANY (endpoint_ids) WHERE name = 'cautious'")

    built = push_hosted(site, address, USUAL, "main")
    wait_for_push(site, built)
    report(site, address, USUAL, built, "success")
    unconfirmed = site.credentials["unconfirmed commit"] = push_hosted(site, address, USUAL, "staging")
    for name in ("usual", "cautious"):
        site.cli(f"endpoint set {name} --expect-within 1s")
    wait_for_build(site, "usual", built, "finished")
    wait_for_build(site, "usual", unconfirmed, "dismissed")
    site.wait_for_rows(1, f"expected_builds WHERE commit_sha = '{built}' AND rescue_obstacle IS NOT NULL")
    site.cli(f"build dismiss {built}")
    site.cli("endpoint set cautious --expect-within 1h")


def add_selection(site: Installation, address: str) -> None:
    for name in (INCLUDED, "selective/app-old", "selective/other"):
        create_upstream(site, name)
    access = f"--url {site.receiver.url} --token-file forge-token --interval 1h"
    added = site.cli(f"forge add selective --kind gitea --org selective {access} --include app* --exclude *-old")
    site.credentials["selective hook id"] = added["hook_url"].rpartition("/")[2]
    site.credentials["selective hook secret"] = added["hook_secret"]
    add_endpoint(site, "selected", "--repo selective/* --format gitea --event-type push --event-type pull_request")
    commit = push_upstream(site, INCLUDED)
    site.cli(f"repo fetch {INCLUDED}")
    wait_for_push(site, commit)
    open_pull_request(site, address, INCLUDED, "stored")
    site.wait_for_rows(2, "outbox_status WHERE endpoint_name = 'selected' AND status = 'published'")


def add_workflow_run(site: Installation, address: str) -> None:
    commit = site.run("git", "-C", f"{REVIEWED}.git", "rev-parse", "main")
    run = {"id": 700, "check_suite_id": 700, "workflow_id": 7, "name": "ci/workflow", "conclusion": "success"}
    with site.receiver.forge.edit() as state:
        state["workflow_runs"] = {commit: [run | {"event": "push", "head_branch": "main"}]}
    report_check_run(site, address, commit)
    wait_for_build(site, "reviews", commit, "finished")


def add_disabled_owner(site: Installation) -> None:
    """Its endpoint misses the second event."""
    site.receiver.statuses["lapsed"] = 410
    add_endpoint(site, "lapsed", "--owner lapsed")
    publish(site, "lapsed", 1)
    site.wait_for_rows(3, "outbox_status WHERE endpoint_name = 'notices' AND status = 'published'")
    publish(site, "lapsed", 2)
    site.wait_for_rows(0, "outbox_staged_events")


def leave_pending(site: Installation) -> None:
    """One endpoint is resumed without a catch-up, and another gets a redelivery under a new id."""
    site.cli("endpoint resume lapsed")
    site.cli(f"delivery redeliver {site.cli('delivery list --endpoint selected')[-1]['delivery_id']} --new-id")


def finish(site: Installation) -> None:
    site.sql(RARE_ROWS)


def inspect(site: Installation) -> dict[str, object]:
    lines = [f"endpoint show {name}" for name in ("usual", "lapsed")]
    lines += ["forge show selective", f"build list --repo {USUAL}", "delivery list --endpoint selected"]
    return {line: site.cli(line) for line in lines}


def relocate(_site: Installation, _old_root: str) -> None:
    pass


def resume(_site: Installation, _address: str) -> None:
    pass


def operate(site: Installation, address: str) -> None:
    site.outputs.append(("GET /-/pushes", page_status(address, "pushes", site.credentials["session"])))
    site.cli(f"endpoint add checked --repo {USUAL}* --expect-status ci/*")
    site.cli("endpoint set checked --expect-status ci/test")
    site.cli("endpoint test checked")
    site.cli("forge set selective --include app")


def operate_offline(_site: Installation) -> None:
    pass
