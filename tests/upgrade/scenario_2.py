"""The part of the scenario that is written against 0.2.0. `scenario` describes its steps."""

import hmac
import json
import socket
import ssl
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

from installation import http, wait_for
from receiver import GIT_TOKEN, GIT_USER
from scenario_1 import SECRET, add_endpoint, git_url

CONTENTS = ("master.key", "encrypted-backup", "forge", "upstream.git")
PUSHES = 6
WATCHED, FOLLOWED, TRASHED = "forge/site", "mirror", "trashed"
AS_ALICE = ("--push-option=ticket=7", "--receive-pack=REMOTE_USER=alice git-receive-pack")
# These endpoints are paused, so that their renderings are pending in the fixture.
PAUSED = ("github", "gitea", "gitlab", "slack", "template")
# The endpoints that have a dead letter, with its cause.
FAILING = {
    "forbidden": "http_403",
    "broken": "http_500",
    "slow": "timeout",
    "closed": "unreachable",
    "untrusted": "certificate",
    "private": "private_address",
    "unrendered": "not_sent",
}
PUBLISH = """
SELECT outbox_publish(event_type => 'InvoicePaid', aggregate_id => 'invoice-1', payload => '{"invoice": 1, "by": "é"}',
    event_id => '00000000-0000-7000-8000-000000000001', ordering_key => 'invoices', idempotency_key => 'invoice-1',
    aggregate_name => 'billing/invoice-1')"""
API_LISTS = ("repositories", "trash", "watches", "remotes", "tokens", "jobs", "dead-letters/causes", "audit", "me")
PAGES = ("", "alerts", "audit", "dead-letters", "deliveries", "endpoints", "events", "jobs", "repositories", "tokens")


def api(site, address, route):
    headers = {"Authorization": f"Bearer {site.credentials['admin']}"}
    status, body, _ = http(f"http://{address}/api/v1/{route}", headers=headers)
    assert status == 200, f"{route}: {status} {body}"
    return json.loads(body)


def sign_in(address, form):
    """Returns the cookie of a new dashboard session."""
    status, _, headers = http(f"http://{address}/-/sign-in", form.encode())
    assert status == 303, status
    return headers["set-cookie"].partition(";")[0]


def page_status(address, page, cookie):
    return http(f"http://{address}/-/{page}", headers={"Cookie": cookie})[0]


def notify_mirror(site, address, secret=None):
    """Sends the upstream's webhook for the followed repository. Returns the status."""
    signature = hmac.digest((secret or site.credentials["hook secret"]).encode(), b"{}", "sha256").hex()
    url = f"http://{address}/-/hooks/{site.credentials['hook id']}"
    return http(url, b"{}", {"X-Hub-Signature-256": f"sha256={signature}"})[0]


def push_to_forge(site, branch):
    return site.push(site.root / f"{WATCHED}.git", branch, "watched", AS_ALICE)


def wait_for_push(site, commit):
    """Returns the native payload."""
    requests = wait_for(commit, lambda: [each for each in site.receiver.received("healthy") if commit in each["body"]])
    return json.loads(requests[0]["body"])


def serve(site, address):
    add_routed_endpoints(site)
    add_repositories(site, address)
    add_dead_letters(site)
    site.cli(f"repo set sha256 --public-read --protect main --web-url {site.receiver.url}/sha256 --forge-id 42")
    for note, expiry in (("expiring", "2999-01-01"), ("expired", "90d")):
        site.credentials[note] = site.cli(f"token create --read team/app --note {note} --expires {expiry}")["token"]
    code = site.cli("dashboard")["url"].partition("?")[2]
    site.credentials["session"] = sign_in(address, f"token={site.credentials['admin']}")
    site.credentials["expired session"] = sign_in(address, code)


def add_routed_endpoints(site):
    add_endpoint(site, "github", "--repo * --format github --branch main --event-type push --event-type create")
    add_endpoint(site, "gitea", "--repo forge/* --format gitea --path *.txt --skip-ci")
    add_endpoint(site, "gitlab", "--repo * --format gitlab --branch !uncaptured --accept-status 404")
    add_endpoint(site, "slack", "--repo * --event-type * --format slack --branch main --signature-prefix sha256=")
    url = site.receiver.url.replace("//", "//user:password@") + "/template/{{ref_name}}?token=url-token&at={{after}}"
    body = '{"repository":{"name":{{repository.name}}},"ref":{{ref}},"after":{{after}}}'
    site.cli(f"endpoint add template --repo * --url {url} --template {body} --secret {SECRET} --allow-private")
    url = site.receiver.url + "/invoices/{{invoice}}?token=url-token"
    options = f"--aggregate invoice-1 --event-type InvoicePaid --secret {SECRET} --allow-range 127.0.0.0/8"
    site.cli(f"endpoint add invoices --url {url} {options}")
    for name in PAUSED:
        site.cli(f"endpoint pause {name}")


def add_repositories(site, address):
    site.run("git", "init", "--bare", "--template=", f"{WATCHED}.git")
    site.run("git", "-C", f"{WATCHED}.git", "config", "receive.advertisePushOptions", "true")
    site.cli(f"repo watch forge --prefix forge --exclude archive/* --url {site.receiver.url}")
    wait_for_push(site, push_to_forge(site, "main"))

    site.run("git", "init", "--bare", "--template=", "upstream.git")
    site.push(site.root / "upstream.git", "main", "followed")
    (site.root / "upstream-token").write_text(GIT_TOKEN)
    access = f"--username {GIT_USER} --token-file upstream-token --interval 1h"
    followed = site.cli(f"repo follow {site.receiver.url}/upstream.git --name {FOLLOWED} {access}")
    site.credentials |= {"hook id": followed["hook_url"].rpartition("/")[2], "hook secret": followed["hook_secret"]}
    commit = site.push(site.root / "upstream.git", "main", "followed")
    assert notify_mirror(site, address) == 202
    wait_for_push(site, commit)

    site.cli(f"repo create {TRASHED}")
    for _ in range(2):
        wait_for_push(site, site.push(git_url(site, address, TRASHED, "admin"), "main"))
    site.cli(f"repo delete {TRASHED} --yes")


def add_dead_letters(site):
    site.receiver.statuses |= {"forbidden": 403, "broken": 500, "slow": None}
    with socket.socket() as closed, untrusted_server(site) as untrusted:
        closed.bind(("127.0.0.1", 0))
        options = {name: f"--url {site.receiver.url}/{name} --allow-private" for name in FAILING}
        options["slow"] += " --timeout 2s"
        options["closed"] = f"--url http://127.0.0.1:{closed.getsockname()[1]}/ --allow-private"
        options["untrusted"] = f"--url https://127.0.0.1:{untrusted.server_port}/ --allow-private"
        options["unrendered"] += " --template {{undefined_field}}"
        once = "--max-attempts 1 --max-transient-failures 1 --count-all-failures"
        for name, target in options.items():
            site.cli(f"endpoint add {name} --aggregate failure --secret {SECRET} {once} {target}")
        # The same state as a host name that has begun to resolve to a private address.
        site.sql("UPDATE endpoints SET allow_private = false WHERE name = 'private'")
        site.sql("SELECT outbox_publish('Failing', 'failure', '{}')")
        site.wait_for_rows(len(FAILING), "outbox_dlq WHERE aggregate_id = 'failure'")
        untrusted.shutdown()


def untrusted_server(site):
    """An HTTPS server with a self-signed certificate."""
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "tls.key"]
    site.run("openssl", "req", "-x509", *key, "-subj", "/CN=127.0.0.1", "-out", "tls.pem")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(site.root / "tls.pem", site.root / "tls.key")
    server = HTTPServer(("127.0.0.1", 0), BaseHTTPRequestHandler)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    return server


def leave_pending(site):
    site.sql(PUBLISH)
    site.sql("""SELECT outbox_publish('InvoicePaid', 'invoice-1', '{"invoice": 2}', ordering_key => 'invoices')""")
    push_to_forge(site, "uncaptured")
    site.push(site.root / "upstream.git", "uncaptured", "followed")


def finish(site):
    """The first backup has the secrets in plain text. This one and the database have them encrypted."""
    site.outputs.append(("key generate", json.loads(site.run(site.binary, "key", "generate", "master.key", "--json"))))
    use_master_key(site)
    site.cli("key encrypt")
    site.cli("backup encrypted-backup")


def use_master_key(site):
    site.environment["SUREHOOK_MASTER_KEY_FILE"] = str(site.root / "master.key")


def inspect(site):
    lines = ["key status", "audit list --limit 100", "repo trash", "repo watches", "repo remotes"]
    lines += [f"repo remotes {FOLLOWED}", *(f"repo show {name}" for name in (WATCHED, FOLLOWED, "sha256"))]
    lines += [f"endpoint show {name}" for name in ("github", "template", "invoices")]
    lines += [f"dlq list --cause {cause}" for cause in FAILING.values()]
    found = {line: site.cli(line) for line in lines}
    letters = [found[f"dlq list --cause {cause}"] for cause in FAILING.values()]
    assert [[letter["endpoint_name"] for letter in each] for each in letters] == [[name] for name in FAILING], letters
    lines = [f"delivery explain {each[0]['delivery_id']}" for each in letters]
    return found | {line: site.cli(line) for line in lines}


def relocate(site, old_root):
    site.move_column("watches", "path", old_root)
    if site.sql("SELECT key_id FROM outbox_master_key") != "none":
        use_master_key(site)


def resume(site, address):
    for name in PAUSED:
        site.cli(f"endpoint resume {name}")
    assert notify_mirror(site, address) == 202
    site.wait_for_rows(0, "outbox_staged_events")


def operate(site, address):
    site.outputs += [(f"GET /api/v1/{route}", api(site, address, route)) for route in API_LISTS]
    site.outputs += [(f"GET /-/{page}", page_status(address, page, site.credentials["session"])) for page in PAGES]
    site.cli("endpoint test healthy")
    wait_for_alert(site, "broken", is_resolved=False)
    site.cli("dlq dismiss --endpoint broken")
    wait_for_alert(site, "broken", is_resolved=True)


def wait_for_alert(site, name, is_resolved):
    def has_arrived():
        alerts = [json.loads(request["body"]) for request in site.receiver.received("alerts")]
        return any(alert.get("name") == name and bool(alert["resolved_at"]) == is_resolved for alert in alerts)

    wait_for(f"an alert about {name}", has_arrived)


def operate_offline(site):
    site.cli("config show --config surehook.toml")
    site.cli("config check --config surehook.toml")
    site.cli("migrate")
    delivery = site.cli("delivery list --endpoint healthy --state published")[-1]["delivery_id"]
    site.cli(f"delivery redeliver {delivery} --force")
    site.cli(f"repo undelete {TRASHED}")
    site.cli(f"repo rename {TRASHED} renamed")
    site.cli(f"repo fetch {FOLLOWED}")
    site.cli(f"repo set-remote {FOLLOWED} --rotate-hook-secret")
    site.cli(f"repo unfollow {FOLLOWED}")
    site.cli("repo unwatch forge")
    site.cli("dashboard --sign-out-all")
    site.run(site.binary, "key", "generate", "--add", "master.key")
    for action in ("rotate", "reset --discard-secrets", "decrypt"):
        site.cli(f"key {action}")
