"""The part of the scenario that is written against 0.6.0. `scenario` describes its steps."""

from functools import partial

from installation import concurrently, wait_for
from scenario_1 import add_endpoint
from scenario_2 import wait_for_push
from scenario_3 import create_upstream, push_hosted, push_upstream, send_hook, subject
from scenario_4 import PUSHER
from scenario_5 import publish

CONTENTS = ()
PUSHES = 3
# The hosted repository whose webhooks are withheld, and the followed one whose forge reports whole pushes.
WITHHELD, REPORTED = "ci/withheld", "tea/reported"
# Only the first has sent a rescue. The last has no URL.
WITHHOLDING = ("rescuer", "reserve", "observer")
# Each has an endpoint with its own name. The first catches up, the second is erased, and the last is being erased.
OWNERS = ("returning", "forgotten", "parting")
OWNER_PURGES = "outbox_purges WHERE owner IS NOT NULL AND state = 'done'"
# A fetch that overtakes a report leaves this row for a few seconds.
AWAITED_REF = f"""
INSERT INTO forge_awaited_refs (repository_id, ref, value, found_at)
SELECT repository_id, ref, new_value, received_at
  FROM forge_reports JOIN remotes USING (connection_id, upstream_id) JOIN repositories USING (repository_id)
 WHERE name = '{REPORTED}' AND is_pending"""


def push_body(site, branch, before, after):
    """The forge's webhook for a push to REPORTED. No rendered body has the field `note`."""
    update = {"ref": f"refs/heads/{branch}", "before": before, "after": after, "commits": [{"id": after}]}
    return update | {"pusher": PUSHER, "sender": PUSHER, "note": "é", **subject(site, REPORTED)}


def report_push(site, address, body):
    assert send_hook(site, address, "tea", "push", f"push-{body['after']}", body) == 202


def pause_polls(site, is_paused):
    """This stands for a server that stops between a webhook and its fetch. Commands can pause only a whole connection."""
    repository = f"SELECT repository_id FROM repositories WHERE name = '{REPORTED}'"
    site.sql(f"UPDATE remotes SET paused = {is_paused} WHERE repository_id = ({repository})")


def serve(site, address):
    concurrently(partial(add_withheld_builds, site, address), partial(add_owners, site))
    add_reports(site, address)


def add_withheld_builds(site, address):
    """Three endpoints withhold one push. The rescue of one has been attempted, and is still pending."""
    site.cli(f"repo create {WITHHELD}")
    builds = f"--repo {WITHHELD} --expect-status ci/* --expect-within"
    site.receiver.statuses["rescuer"] = 503
    add_endpoint(site, "rescuer", f"{builds} 1s --send if-missing --retry-max-delay 1s")
    add_endpoint(site, "reserve", f"{builds} 1h --send if-missing --not-found reject")
    site.cli(f"endpoint add observer --repo {WITHHELD}* --expect-status ci/* --expect-within 1h")
    site.wait_for_rows(1, "build_checks JOIN endpoints ON endpoint_id = ANY (endpoint_ids) WHERE name = 'observer'")

    commit = site.credentials["withheld commit"] = push_hosted(site, address, WITHHELD, "withheld")
    wait_for("the rescue", lambda: site.receiver.received("rescuer"))
    site.cli("endpoint pause rescuer")
    site.cli("endpoint set rescuer --expect-within 1h")
    site.wait_for_rows(len(WITHHOLDING), f"expected_builds WHERE commit_sha = '{commit}' AND NOT is_sent")


def add_owners(site):
    """Their endpoints have the default scope. One is disabled, and misses an event."""
    site.receiver.statuses["returning"] = 410
    for owner in OWNERS:
        add_endpoint(site, owner, f"--owner {owner}")
        publish(site, owner, 1)
    site.cli("token create --owner forgotten --note forgotten")
    site.wait_for_rows(2, "outbox_status WHERE endpoint_name = 'notices' AND status = 'published'")
    publish(site, "returning", 2)
    site.wait_for_rows(0, "outbox_staged_events")

    # A purge would wait for the deliveries to the paused endpoints.
    pending = """outbox_status AS s JOIN endpoints AS e USING (endpoint_id)
        WHERE s.status = 'pending' AND s.aggregate_id IN ('forgotten/1', 'parting/1')"""
    for delivery in site.sql(f"SELECT delivery_id FROM {pending} AND e.state = 'paused'").split():
        site.cli(f"delivery skip {delivery}")
    site.wait_for_rows(0, pending)
    site.cli("endpoint remove --owner forgotten --purge")
    site.wait_for_rows(1, OWNER_PURGES)


def add_reports(site, address):
    """One report is captured."""
    create_upstream(site, REPORTED, is_empty=True)
    site.cli("forge sync tea")
    add_endpoint(site, "verbatim", f"--repo {REPORTED} --format gitea")
    site.cli("endpoint pause verbatim")
    commit = push_upstream(site, REPORTED)
    report_push(site, address, push_body(site, "main", "0" * 40, commit))
    wait_for_push(site, commit)


def serve_last(site, address):
    """Another report awaits its fetch, and a relayed event waits behind it for up to a minute."""
    pause_polls(site, True)
    site.credentials["reported commit"] = push_upstream(site, REPORTED, "uncaptured")
    report_push(site, address, push_body(site, "uncaptured", "0" * 40, site.credentials["reported commit"]))
    waiting = {"action": "opened", "title": "waiting", **subject(site, REPORTED)}
    assert send_hook(site, address, "tea", "pull_request", "waiting", waiting) == 202


def leave_pending(site):
    site.cli("endpoint resume returning --catch-up")
    site.cli("endpoint remove --owner parting --purge")
    site.sql(AWAITED_REF)
    pause_polls(site, False)


def finish(site):
    for table in ("forge_awaited_refs", "forge_waiting_events"):
        assert site.sql(f"SELECT count(*) FROM {table}") == "1", table


def inspect(site):
    lines = [f"endpoint show {name}" for name in (*WITHHOLDING, "returning")]
    lines += ["job list --purges", f"delivery list --repo {WITHHELD}"]
    lines.append(f"delivery explain {site.cli('delivery list --endpoint reserve')[0]['delivery_id']}")
    return {line: site.cli(line) for line in lines}


def relocate(_site, _old_root):
    pass


def resume(site, _address):
    for name in ("rescuer", "verbatim"):
        site.cli(f"endpoint resume {name}")
    site.wait_for_rows(0, "forge_waiting_events")
    site.wait_for_rows(2, OWNER_PURGES)


def operate(_site, _address):
    pass


def operate_offline(_site):
    pass
