"""An operator's script written against the first release. It produces the fixture, and every later build must run it."""

import json
import shutil
from pathlib import Path

from installation import http, wait_for

FIXTURE = Path(__file__).resolve().parent / "format-1"
SECRET, NEXT_SECRET = "fixture-secret", "fixture-next-secret"
RECEIVE = (f"receive --secret {SECRET} --accept-untimed", "--exec", 'echo "built $SUREHOOK_COMMIT"')
SERVE = "serve --config surehook.toml"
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
    site.cli(f"endpoint add {name} --url {site.receiver.url}/{name} --secret {SECRET} --allow-private {options}")


def populate(site):
    """Leaves a stopped installation with unfinished work of every kind. Returns its tokens."""
    shutil.copy(FIXTURE / "surehook.toml", site.root)
    server, address = site.start(SERVE)
    inbox, inbox_address = site.start(*RECEIVE)
    for name in ("team/app", "deleted", "sha256 --object-format sha256"):
        site.cli(f"repo create {name}")
    for name in ("imported", "detached"):
        site.run("git", "init", "--bare", "--template=", f"{name}.git")
        site.cli(f"repo import {name}.git --name {name}")
    grants = {"push": "--push team/*", "read": "--read team/app", "admin": "--admin", "revoked": "--push team/app"}
    tokens = {note: site.cli(f"token create {grant} --note {note}") for note, grant in grants.items()}
    site.cli(f"token revoke {tokens['revoked']['token_id']}")

    site.receiver.statuses = {"rejecting": 400, "unavailable": 503}
    add_endpoint(site, "healthy", "--repo *")
    add_endpoint(site, "rotating", "--repo * --header X-Team:blue --timeout 7s --rate-max 100")
    add_endpoint(site, "rejecting", "--repo team/app --max-attempts 1")
    add_endpoint(site, "unavailable", "--repo team/* --retry-max-delay 1s --max-unanswered 1000")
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
        site.push(f"http://ci:{tokens['push']['token']}@{address}/team/app.git", branch)
    site.push(site.root / "imported.git", "main")
    wait_for("four pushes", lambda: len(site.receiver.received("healthy")) >= 4)
    site.wait_for_rows(3, "outbox_dlq")
    site.wait_for_rows(3, "inbox_builds WHERE state = 'finished'", "inbox")
    wait_for("alerts", lambda: all(map(site.receiver.received, ("alerts", "pager", "unavailable"))))
    site.stop(server)
    site.stop(inbox)

    site.cli("endpoint remove inbox")
    site.sql("""SELECT outbox_enqueue('OrderPaid', 'order-1', '{"order":  1}', idempotency_key => 'paid-1')""")
    add_endpoint(site, "late", "--repo team/app")
    site.cli("endpoint backfill late --since 1d --dry-run")
    site.cli("endpoint backfill late --since 1d --detach")
    site.cli("dlq replay --all --dry-run")
    site.cli("dlq replay --endpoint rejecting --anyway --detach")
    site.push(site.root / "imported.git", "uncaptured")
    site.cli("backup backup")
    return {note: token["token"] for note, token in tokens.items()}


def inspect(site):
    """Runs the read-only commands, and returns their output by command line."""
    found = {line: site.cli(line) for line in LISTINGS}
    lines = ["repo show team/app", "repo show imported", "endpoint show rotating", "endpoint show unavailable"]
    lines += [f"event show {row['event_id']}" for row in found["event list"]]
    lines += [f"job show {row['job_id']}" for row in found["job list"]]
    lines += [f"alert show {row['alert_id']}" for row in found["alert list --all"]]
    lines += [f"dlq show {found['dlq list'][0]['delivery_id']}"]
    for endpoint in ("healthy", "rejecting", "unavailable"):
        delivery = site.cli(f"delivery list --endpoint {endpoint}")[-1]["delivery_id"]
        lines += [f"delivery show {delivery}", f"delivery explain {delivery}"]
    return found | {line: site.cli(line) for line in lines}


def drain(site, **statuses):
    """Serves until the unfinished work is done. Returns the server's process and address."""
    site.receiver.statuses = statuses
    site.cli("endpoint resume rotating")
    server = site.start(SERVE)
    site.wait_for_rows(5, "outbox_events WHERE event_type = 'RepositoryPushed'")
    site.wait_for_rows(0, "outbox_jobs WHERE state <> 'done'")
    site.wait_for_rows(0, "outbox_status WHERE status = 'pending'")
    return server


def operate(site, tokens, server, address):
    """Runs the remaining commands on a drained installation. Returns the metrics page."""
    site.receiver.statuses = {"rejecting": 400, "unavailable": 503}
    url = f"http://ci:{tokens['push']}@{address}/team/app.git"
    site.push(url, "first")
    site.push(url, "second")
    site.wait_for_rows(2, "outbox_dlq WHERE state = 'dead'")
    assert [http(f"http://{address}/{route}")[0] for route in ("healthz", "readyz")] == [200, 200]
    metrics = http(f"http://{address}/metrics")[1]
    site.stop(server)
    site.outputs.append(("doctor", json.loads(site.attempt(*site.command("doctor --json")).stdout)))
    head = site.cli("delivery list --endpoint unavailable --state pending")[-1]["delivery_id"]
    site.cli(f"delivery retry {head}")
    site.cli(f"delivery skip {head}")
    job = site.cli("dlq replay --all --detach")["job_id"]
    site.cli(f"job cancel {job}")
    site.cli(f"job resume {job}")
    first, second = site.cli("dlq list --state dead")
    site.cli(f"dlq replay {first['delivery_id']}")
    site.cli(f"dlq dismiss {second['delivery_id']}")
    site.cli("endpoint set rotating --end-rotation")
    site.cli(f"endpoint add generated --repo * --url {site.receiver.url}/generated --allow-private")
    return metrics
