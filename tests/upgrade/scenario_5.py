"""The part of the scenario that is written against 0.5.0. `scenario` describes its steps."""

import json

from installation import http, wait_for
from scenario_1 import add_endpoint
from scenario_2 import api, wait_for_push
from scenario_3 import create_upstream, push_upstream

CONTENTS = ("installed",)
PUSHES = 1
# The repository of the connection that authenticates as a GitHub App.
INSTALLED = "installed/service"
# Each has an endpoint with its own name.
OWNERS = ("customer", "departed", "erased", "leaving")
# These rows would take a retention period, a proxy, and a forge that fails one read.
RARE_ROWS = """
INSERT INTO expired_status_repositories SELECT repository_id FROM repositories WHERE name = 'sha256';
INSERT INTO public_urls (storage_id, url) SELECT storage_id, 'https://former.invalid' FROM storages;
INSERT INTO forge_pull_reads (connection_id, upstream_id, number, changed_at)
SELECT connection_id, upstream_id, 99, now() FROM remotes JOIN repositories USING (repository_id)
 WHERE name = 'installed/service';
"""


def publish(site, owner, number):
    payload = json.dumps({"order": number})
    site.sql(f"SELECT outbox_publish('order.placed', '{owner}/1', '{payload}', idempotency_key => '{owner}-{number}')")


def read_as_owner(site, address, route):
    """Returns the status and the body."""
    headers = {"Authorization": f"Bearer {site.credentials['owner']}"}
    status, body, _ = http(f"http://{address}/api/v1/{route}", headers=headers)
    return status, json.loads(body)


def push_installed(site):
    commit = push_upstream(site, INSTALLED)
    site.cli(f"repo fetch {INSTALLED}")
    return wait_for_push(site, commit)


def serve(site, _address):
    add_app(site)
    add_owners(site)
    add_endpoint(site, "excluding", "--repo acme/* --repo !acme/next --event-type push --expect-build-per commit")


def add_app(site):
    create_upstream(site, INSTALLED)
    site.run("openssl", "genrsa", "-out", "app.pem", "2048")
    access = f"--url {site.receiver.url} --app-id 5 --app-key-file app.pem --interval 1h --clone-url-from connection"
    site.cli(f"forge add installed --kind github --org installed {access}")
    push_installed(site)


def add_owners(site):
    """One endpoint is disabled, and another is purged."""
    site.receiver.statuses["departed"] = 410
    add_endpoint(site, "notices", "--repo * --event-type surehook.endpoint.disabled")
    for owner in OWNERS:
        add_endpoint(site, owner, f"--owner {owner} --repo {owner}/* --disable-after 30d")
        publish(site, owner, 1)
    site.credentials["owner"] = site.cli("token create --owner customer --note owner")["token"]
    wait_for("the owners' webhooks", lambda: all(map(site.receiver.received, (*OWNERS, "notices"))))
    site.cli(f"delivery skip {site.cli('delivery list --owner departed')[0]['delivery_id']}")
    site.wait_for_rows(0, f"outbox_status WHERE status = 'pending' AND endpoint_name IN {(*OWNERS, 'notices')}")
    site.cli("endpoint remove erased --purge")
    site.wait_for_rows(1, "outbox_purges WHERE state = 'done'")


def leave_pending(site):
    publish(site, "customer", 2)
    # With --purge, the command would wait until the purge is done.
    site.cli("endpoint remove leaving")
    site.sql("""INSERT INTO outbox_purges (endpoint_id, items_total)
                SELECT endpoint_id, 1 FROM endpoints WHERE name = 'leaving'""")


def finish(site):
    site.sql(RARE_ROWS)


def inspect(site):
    lines = [f"endpoint show {name}" for name in ("customer", "departed", "excluding")]
    lines += ["endpoint list --owner customer", "delivery list --owner departed --event-type order.placed"]
    return {line: site.cli(line) for line in (*lines, "forge show installed")}


def relocate(_site, _old_root):
    pass


def resume(site, _address):
    site.wait_for_rows(2, "outbox_purges WHERE endpoint_id IS NOT NULL AND state = 'done'")


def operate(site, address):
    delivery = site.cli("delivery list --owner customer")[0]["delivery_id"]
    site.outputs.append(("GET /api/v1/deliveries/ID/request", api(site, address, f"deliveries/{delivery}/request")))
    for route in ("endpoints", "deliveries"):
        site.outputs.append((f"owner-GET /api/v1/{route}", read_as_owner(site, address, route)[1]))
    site.cli("forge sync installed --no-wait")


def operate_offline(site):
    site.cli("restore --paused")
