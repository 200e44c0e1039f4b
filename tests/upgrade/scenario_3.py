"""The part of the scenario that is written against 0.3.0. `scenario` describes its steps.

`site.credentials` is recorded with the fixture, so it also carries the commits that the checks need.
"""

import hmac
import json
import time

import forge
from installation import http, wait_for
from scenario import SERVE
from scenario_1 import RECEIVE, SECRET, add_endpoint, git_url
from scenario_2 import api, page_status, wait_for_push

# The kind of each forge connection. Each is named after its organization, which has the repository `app`.
FORGES = {"acme": "github", "tea": "gitea", "lab": "gitlab"}
CONTENTS = (*FORGES, forge.STATE_FILE, "tls", "exported.toml")
PUSHES = 12
# These endpoints are paused, so that their deliveries are pending in the fixture.
PAUSED = ("scoped", "mutual", *(f"relay-{org}" for org in FORGES))
# The state of the build of each branch of ci/app.
BUILDS = {"passed": "finished", "running": "running", "awaited": "expected"}
HELD_TAGS = [f"refs/tags/v{number}" for number in range(11)]
API_LISTS = ("forges", "builds", "storages")
STATUS_ROUTES = (
    "user",
    "rate_limit",
    "repos/ci/app",
    "repos/ci/app/commits/passed/status",
    "repos/ci/app/commits/passed/statuses",
)
PAGES = ("builds", "forges", "forges/acme")
MANIFEST = """
[forges.lab]
kind = "gitlab"
url = "{url}"
org = "lab"
token = {{ file = "forge-token" }}
interval_s = 3600
excludes = ["archive-*"]
allow_private = true

[repositories."ci/app"]
default_branch = "passed"
protected_branches = ["release/*"]

[endpoints.scoped]
url = "{url}/scoped"
repositories = ["ci/app", "ci/mo*", "{{acme,tea}}/*", "future/app"]
event_types = ["*"]
allow_missing = true
secret = {{ file = "endpoint-secret" }}
headers.X-Team = "green"
allow_private = true
timeout_ms = 7000
"""


def send_hook(site, address, org, event, delivery_id, body, secret=None):
    """Sends a webhook of the organization, as its kind of forge does. Returns the status."""
    secret = secret or site.credentials[f"{org} hook secret"]
    content = json.dumps(body, ensure_ascii=False, indent=3).encode()
    signature = hmac.digest(secret.encode(), content, "sha256").hex()
    headers = {
        "github": {
            "X-GitHub-Event": event,
            "X-GitHub-Delivery": delivery_id,
            "X-Hub-Signature-256": f"sha256={signature}",
        },
        "gitea": {"X-Gitea-Event": event, "X-Gitea-Delivery": delivery_id, "X-Gitea-Signature": signature},
        "gitlab": {"X-Gitlab-Event": event, "Idempotency-Key": delivery_id, "X-Gitlab-Token": secret},
    }[FORGES[org]]
    url = f"http://{address}/-/hooks/{site.credentials[f'{org} hook id']}"
    return http(url, content, {"Content-Type": "application/json", **headers})[0]


def subject(site, name):
    """The fields by which a webhook names its repository."""
    number = site.receiver.forge.repository(name)["id"]
    if FORGES[name.partition("/")[0]] == "gitlab":
        return {"project": {"id": number, "path_with_namespace": name}}
    return {"repository": {"id": number, "full_name": name}}


def send_pull_request(site, address, org, title, has_id=True, secret=None):
    """The title is also the delivery id. Returns the status."""
    event = "Merge Request Hook" if FORGES[org] == "gitlab" else "pull_request"
    body = {"action": "opened", "title": title, "by": "é", **subject(site, f"{org}/app")}
    return send_hook(site, address, org, event, title if has_id else "", body, secret)


def notify_push(site, address, name):
    org = name.partition("/")[0]
    event = "Push Hook" if FORGES[org] == "gitlab" else "push"
    assert send_hook(site, address, org, event, f"push-{time.monotonic_ns()}", subject(site, name)) == 202


def push_upstream(site, name, branch="main"):
    return site.push(site.root / f"{name}.git", branch, f"work-{name}")


def create_upstream(site, name, is_empty=False, **fields):
    site.run("git", "init", "--bare", "--template=", f"{name}.git")
    if not is_empty:
        push_upstream(site, name)
    site.receiver.forge.register(name, **fields)


def push_hosted(site, address, name, branch):
    return site.push(git_url(site, address, name, "admin"), branch, f"work-{name}")


def status_api(site, address, route, body=None):
    headers = {"Authorization": f"token {site.credentials['status']}"}
    status, text, _ = http(f"http://{address}/api/v3/{route}", body and json.dumps(body).encode(), headers)
    assert status == (201 if body else 200), f"{route}: {status} {text}"
    return json.loads(text)


def report(site, address, name, commit, state):
    status = {"state": state, "context": "ci/test", "description": "é", "target_url": "https://ci.example.com/1"}
    return status_api(site, address, f"repos/{name}/statuses/{commit}", status)


def wait_for_build(site, commit, state):
    site.wait_for_rows(1, f"expected_builds WHERE commit_sha = '{commit}' AND state = '{state}'")


def start_reporting_receiver(site, status_url):
    (site.root / "status-token").write_text(site.credentials["status"])
    line, *arguments = RECEIVE
    return site.start(f"{line} --status-url {status_url} --status-token-file status-token", *arguments)


def serve(site, address):
    site.credentials["status"] = site.cli("token create --status ci/* --note status")["token"]
    add_forges(site)
    add_endpoints(site)
    add_builds(site, address)
    add_unreported_build(site, address)
    add_forge_history(site, address)
    add_renames(site, address)
    add_watched_repositories(site)
    site.credentials["lease holder"] = site.sql("SELECT server_id FROM storage_leases")
    for kind in ("build_missing", "refs_held"):
        site.wait_for_rows(1, f"(SELECT DISTINCT kind FROM alerts WHERE kind = '{kind}') AS opened")


def add_forges(site):
    for name in (*(f"{org}/app" for org in FORGES), "acme/.github", "acme/archive-1", "acme/deleted", "tea/hidden"):
        create_upstream(site, name)
    create_upstream(site, "acme/empty", is_empty=True)
    (site.root / "forge-token").write_text(forge.TOKEN)
    access = f"--url {site.receiver.url} --token-file forge-token --interval 1h --exclude archive-*"
    added = {org: site.cli(f"forge add {org} --kind {FORGES[org]} --org {org} {access}") for org in ("acme", "tea")}

    (site.root / "endpoint-secret").write_text(SECRET)
    (site.root / "manifest.toml").write_text(MANIFEST.format(url=site.receiver.url))
    site.cli("apply -f manifest.toml --dry-run")
    changes = site.cli("apply -f manifest.toml")["changes"]
    added["lab"] = next(change for change in changes if change["kind"] == "forge")
    for org, connection in added.items():
        site.credentials[f"{org} hook id"] = connection["hook_url"].rpartition("/")[2]
        site.credentials[f"{org} hook secret"] = connection["hook_secret"]
    with site.receiver.forge.edit() as state:
        state["hook_url"] = added["acme"]["hook_url"]


def add_endpoints(site):
    for org, kind in FORGES.items():
        add_endpoint(site, f"relay-{org}", f"--repo {org}/* --format {kind} --event-type pull_request")
    create_certificates(site)
    url = site.receiver.url.replace("http:", "https:")
    tls = "--ca-file tls/ca.pem --client-cert-file tls/client.pem --client-key-file tls/client.key"
    site.cli(f"endpoint add mutual --repo ci/app --url {url}/mutual --secret {SECRET} --allow-private {tls}")
    for name in PAUSED:
        site.cli(f"endpoint pause {name}")


def create_certificates(site):
    (site.root / "tls").mkdir()
    request = [
        "openssl",
        "req",
        "-x509",
        "-days",
        "36500",
        "-newkey",
        "ec",
        "-pkeyopt",
        "ec_paramgen_curve:P-256",
        "-nodes",
    ]
    leaf = ["-CA", "tls/ca.pem", "-CAkey", "tls/ca.key", "-addext", "basicConstraints=CA:FALSE"]
    host = ["-addext", f"subjectAltName=IP:{site.receiver.server_address[0]}"]
    for name, options in (("ca", []), ("server", leaf + host), ("client", leaf)):
        site.run(*request, *options, "-subj", f"/CN={name}", "-keyout", f"tls/{name}.key", "-out", f"tls/{name}.pem")


def add_builds(site, address):
    """One build in each state. Each has its own branch, because a later push to a ref covers the earlier ones."""
    deadlines = "--expect-status ci/* --expect-within 1h --expect-result-within 2h"
    add_endpoint(site, "builds", f"--repo ci/app --repo acme/app {deadlines}")
    site.cli("repo create ci/silent")
    add_endpoint(site, "silent", "--repo ci/silent --expect-status ci/* --expect-within 1s")
    # The deadline check ignores what an endpoint received before the check knew it.
    site.wait_for_rows(1, "build_checks WHERE cardinality(endpoint_ids) = 2")

    commits = {branch: push_hosted(site, address, "ci/app", branch) for branch in BUILDS}
    unbuilt = {branch: push_hosted(site, address, "ci/silent", branch) for branch in ("dismissed", "missing")}
    for branch, state in (("passed", "pending"), ("passed", "success"), ("running", "pending")):
        site.outputs.append(("POST /api/v3/statuses", report(site, address, "ci/app", commits[branch], state)))
    for branch, state in BUILDS.items():
        wait_for_build(site, commits[branch], state)
    for commit in unbuilt.values():
        wait_for_build(site, commit, "missing")
    site.cli(f"build dismiss --endpoint silent --event {wait_for_push(site, unbuilt['dismissed'])['event_id']}")
    site.credentials |= {f"{branch} commit": commit for branch, commit in (commits | unbuilt).items()}


def add_unreported_build(site, address):
    """`receive` finishes a build while its status API is unavailable."""
    site.receiver.statuses["reports"] = 503
    inbox, inbox_address = start_reporting_receiver(site, f"{site.receiver.url}/reports/api/v3")
    site.cli("repo create ci/reported")
    site.cli(
        f"endpoint add reporter --repo ci/reported --url http://{inbox_address}/ --secret {SECRET} --allow-private"
    )
    site.credentials["unreported commit"] = push_hosted(site, address, "ci/reported", "main")
    site.wait_for_rows(1, "inbox_reports JOIN inbox_builds USING (build_id) WHERE state = 'finished'", "inbox")
    site.wait_for_rows(1, "outbox_status WHERE endpoint_name = 'reporter' AND status = 'published'")
    site.stop(inbox)
    site.cli("endpoint remove reporter")


def add_forge_history(site, address):
    mock = site.receiver.forge
    for org in FORGES:
        site.credentials[f"{org} commit"] = push_upstream(site, f"{org}/app")
        notify_push(site, address, f"{org}/app")
        wait_for_push(site, site.credentials[f"{org} commit"])
        assert send_pull_request(site, address, org, "first") == 202
        assert send_pull_request(site, address, org, "anonymous", has_id=False) == 202
    wait_for_build(site, site.credentials["acme commit"], "expected")

    mock.set_visible("tea/hidden", False)
    site.cli("forge sync tea")
    mock.set_visible("acme/deleted", False)
    deletion = {"action": "deleted", **subject(site, "acme/deleted")}
    assert send_hook(site, address, "acme", "repository", "deletion", deletion) == 202
    site.wait_for_rows(2, "remotes WHERE stopped IN ('gone', 'hidden')")
    assert send_pull_request(site, address, "lab", "forged", secret="another secret") == 401


def add_renames(site, address):
    """A repository leaves a glob of the endpoint `scoped`, and takes a name for which a token has a grant."""
    site.cli("repo create ci/moved")
    wait_for_push(site, push_hosted(site, address, "ci/moved", "main"))
    site.credentials["heir"] = site.cli("token create --read elsewhere/moved --note heir")["token"]
    site.cli("repo rename ci/moved elsewhere/moved")


def add_watched_repositories(site):
    """One gets tags without a push, which are held. The other is retired, and keeps its endpoint for a replacement."""
    for name in ("migrated", "retired"):
        site.run("git", "init", "--bare", "--template=", f"forge/{name}.git")
    site.wait_for_rows(2, "repositories WHERE name IN ('forge/migrated', 'forge/retired')")
    add_endpoint(site, "successor", "--repo forge/retired")
    (site.root / "forge/retired.git").rename(site.root / "forge/retired.bak")
    site.wait_for_rows(1, "repositories WHERE retired_from IS NOT NULL")

    commit = push_upstream(site, "forge/migrated")
    wait_for_push(site, commit)
    creations = "".join(f"create {tag} {commit}\n" for tag in HELD_TAGS)
    site.run("git", "-C", "forge/migrated.git", "update-ref", "--stdin", input=creations)
    site.wait_for_rows(len(HELD_TAGS), "repository_refs WHERE hold = 'held'")


def leave_pending(site):
    """While no server runs, GitHub gets a push and a status, and fails to deliver a pull request."""
    push_upstream(site, "acme/.github", "uncaptured")
    with site.receiver.forge.edit() as state:
        state["statuses"][site.credentials["acme commit"]] = [{"id": 1, "state": "success", "context": "ci/forge"}]
        state["deliveries"] = [
            {"id": 1, "guid": "first", "event": "pull_request", "status_code": 202},
            {"id": 2, "guid": "missed", "event": "pull_request", "status_code": 502},
        ]


def finish(site):
    (site.root / "exported.toml").write_text(site.run(*site.command("export")) + "\n")
    # The state of the lease after a crash. A real one would also leave claims, whose outcome depends on the moment.
    holder = site.credentials["lease holder"]
    site.sql(f"UPDATE storage_leases SET server_id = '{holder}', expires_at = now()")


def inspect(site):
    lines = ["forge list", "build list", "storage list", *(f"forge show {org}" for org in FORGES)]
    lines += [f"endpoint show {name}" for name in ("scoped", "mutual", "builds", "relay-acme")]
    lines += [f"repo show {name}" for name in ("acme/app", "acme/deleted", "forge/migrated")]
    return {line: site.cli(line) for line in lines}


def relocate(site, old_root):
    site.move_column("repositories", "retired_from", old_root)


def resume(site, address):
    for name in PAUSED:
        site.cli(f"endpoint resume {name}")
    notify_push(site, address, "acme/.github")
    wait_for("the request for a redelivery", lambda: "missed" in site.receiver.forge.requested_redeliveries)
    assert send_pull_request(site, address, "acme", "missed") == 202


def operate(site, address):
    commit = site.credentials["passed commit"]
    site.outputs += [(f"GET /api/v1/{route}", api(site, address, route)) for route in API_LISTS]
    # The entries of the earlier scenarios are no longer on the first page.
    site.outputs.append(("GET /api/v1/audit", api(site, address, "audit?limit=200")))
    site.outputs += [(f"GET /-/{page}", page_status(address, page, site.credentials["session"])) for page in PAGES]
    site.outputs.append(("GET /readyz/git", http(f"http://{address}/readyz/git")[0]))
    site.outputs += [(f"GET /api/v3/{route}", status_api(site, address, route)) for route in STATUS_ROUTES]
    # `cli` would name these outputs after the commit, or confuse them with the explanation of one delivery.
    for name, line in (("status COMMIT", "status --repo ci/app"), ("delivery explain-commit", "delivery explain")):
        site.outputs.append((name, json.loads(site.attempt(*site.command(f"{line} {commit} --json")).stdout)))
    site.cli("export")
    site.cli("endpoint retry scoped")
    site.cli("repo confirm forge/migrated --skip")
    site.cli("forge sync tea --prune")
    site.cli("forge set tea --rotate-hook-secret")
    site.cli("forge remove lab --delete-mirrors")


def operate_offline(site):
    """Another storage is lost."""
    server, _ = site.start(f"{SERVE} --data lost-disk")
    site.cli("repo create lost --data lost-disk")
    site.stop(server)
    storage = site.sql("SELECT storage_id FROM repositories WHERE name = 'lost'")
    site.cli(f"storage forget {storage}")
    site.cli("repo restore lost")
