"""The part of the scenario that is written against 0.1.0. `scenario` describes its steps."""

import json

from installation import http, wait_for

SECRET, NEXT_SECRET = "fixture-secret", "fixture-next-secret"
OWNED_SECRET = "whsec_ownedsecretownedsecretownedsecre"
RECEIVE = (f"receive --secret {SECRET} --allow-missing-timestamp", "--exec", 'echo "built $SUREHOOK_COMMIT"')
CONTENTS = ("data", "backup", "imported.git", "detached.git")
PUSHES = 5
LISTINGS = (
    "repo list",
    "token list --revoked",
    "endpoint list --removed",
    "event list",
    "delivery list",
    "dlq list",
    "job list",
    "alert list --all",
    "receive list",
)


def add_endpoint(site, name, options):
    secret = OWNED_SECRET if "--owner" in options else SECRET
    site.cli(f"endpoint add {name} --url {site.receiver.url}/{name} --secret {secret} --allow-private {options}")


def git_url(site, address, repository, token="push"):
    return f"http://ci:{site.credentials[token]}@{address}/{repository}.git"


def serve(site, address):
    inbox, inbox_address = site.start(*RECEIVE)
    for name in ("team/app", "deleted", "sha256 --object-format sha256"):
        site.cli(f"repo create {name}")
    for name in ("imported", "detached"):
        site.run("git", "init", "--bare", "--template=", f"{name}.git")
        site.cli(f"repo import {name}.git --name {name}")
    grants = {"push": "--push team/*", "read": "--read team/app", "admin": "--admin", "revoked": "--push team/app"}
    tokens = {note: site.cli(f"token create {grant} --note {note}") for note, grant in grants.items()}
    site.cli(f"token revoke {tokens['revoked']['token_id']}")
    site.credentials |= {note: token["token"] for note, token in tokens.items()}

    site.receiver.statuses = {"rejecting": 400, "unavailable": 503}
    add_endpoint(site, "healthy", "--repo *")
    add_endpoint(site, "rotating", "--repo * --header X-Team:blue --timeout 7s --rate-max 100")
    add_endpoint(site, "rejecting", "--repo team/app --max-attempts 1")
    add_endpoint(site, "unavailable", "--repo team/* --retry-max-delay 1s --max-transient-failures 1000")
    add_endpoint(site, "orders", "--aggregate order-1 --event-type OrderPaid --unordered")
    add_endpoint(site, "orphaned", "--repo detached")
    add_endpoint(site, "alerts", "--alerts")
    add_endpoint(site, "pager", "--alerts --format pagerduty")
    site.cli(f"endpoint add inbox --repo team/app --url http://{inbox_address}/ --secret {SECRET} --allow-private")
    (site.root / "next-secret").write_text(NEXT_SECRET)
    site.cli("endpoint set rotating --secret-next-file next-secret")
    site.cli("endpoint pause rotating --reason rotation")
    site.cli("repo delete deleted --yes")
    site.cli("repo detach detached")

    for branch in ("main", "main", "topic"):
        site.push(git_url(site, address, "team/app"), branch)
    site.push(site.root / "imported.git", "main")
    wait_for("four pushes", lambda: len(site.receiver.received("healthy")) >= 4)
    site.wait_for_rows(3, "outbox_dlq")
    site.wait_for_rows(3, "inbox_builds WHERE state = 'finished'", "inbox")
    wait_for("alerts", lambda: all(map(site.receiver.received, ("alerts", "pager", "unavailable"))))
    site.wait_for_rows(3, "outbox_status WHERE endpoint_name = 'inbox' AND status = 'published'")
    site.stop(inbox)


def leave_pending(site):
    site.cli("endpoint remove inbox")
    site.sql("""SELECT outbox_enqueue('OrderPaid', 'order-1', '{"order":  1}', idempotency_key => 'paid-1')""")
    add_endpoint(site, "late", "--repo team/app")
    site.cli("endpoint backfill late --since 1d --dry-run")
    site.cli("endpoint backfill late --since 1d --detach")
    site.cli("dlq replay --all --dry-run")
    site.cli("dlq replay --endpoint rejecting --force --detach")
    site.push(site.root / "imported.git", "uncaptured")


def finish(site):
    site.cli("backup backup")


def inspect(site):
    found = {line: site.cli(line) for line in LISTINGS}
    lines = ["repo show team/app", "repo show imported", "endpoint show rotating", "endpoint show unavailable"]
    lines += [f"event show {row['event_id']}" for row in found["event list"]]
    lines += [f"job show {row['job_id']}" for row in found["job list"]]
    lines += [f"alert show {row['alert_id']}" for row in found["alert list --all"]]
    lines += [f"dlq show {site.cli('dlq list --endpoint rejecting')[0]['delivery_id']}"]
    for endpoint in ("healthy", "rejecting", "unavailable"):
        delivery = site.cli(f"delivery list --endpoint {endpoint}")[-1]["delivery_id"]
        lines += [f"delivery show {delivery}", f"delivery explain {delivery}"]
    return found | {line: site.cli(line) for line in lines}


def relocate(site, old_root):
    site.move_column("repositories", "path", old_root)
    site.move_column("storages", "root", old_root)
    hook = site.root / "imported.git/hooks/post-receive"
    hook.write_text(hook.read_text().replace(old_root, str(site.root)))


def resume(site, _address):
    site.cli("endpoint resume rotating")


def operate(site, address):
    site.receiver.statuses = {"rejecting": 400, "unavailable": 503}
    for branch in ("first", "second"):
        site.push(git_url(site, address, "team/app"), branch)
    site.wait_for_rows(2, "outbox_dlq WHERE state = 'dead' AND last_status_code = 400")
    assert [http(f"http://{address}/{route}")[0] for route in ("healthz", "readyz")] == [200, 200]


def operate_offline(site):
    site.outputs.append(("doctor", json.loads(site.attempt(*site.command("doctor --json")).stdout)))
    head = site.cli("delivery list --endpoint unavailable --state pending")[-1]["delivery_id"]
    site.cli(f"delivery retry {head}")
    site.cli(f"delivery skip {head}")
    job = site.cli("dlq replay --all --detach")["job_id"]
    site.cli(f"job cancel {job}")
    site.cli(f"job resume {job}")
    first, second = site.cli("dlq list --state dead --endpoint rejecting")
    site.cli(f"dlq replay {first['delivery_id']}")
    site.cli(f"dlq dismiss {second['delivery_id']}")
    site.cli("endpoint set rotating --end-rotation")
    site.cli(f"endpoint add generated --repo * --event-type * --url {site.receiver.url}/generated --allow-private")
