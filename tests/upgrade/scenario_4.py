"""The part of the scenario that is written against 0.4.0. `scenario` describes its steps."""

from scenario_1 import add_endpoint
from scenario_2 import page_status, wait_for_push
from scenario_3 import FORGES, create_upstream, push_upstream, send_hook, status_api, subject, wait_for_build

CONTENTS = ("volume", "current")
PUSHES = 2
# A repository with pull requests, and one that only a webhook has named.
REVIEWED, INVISIBLE = "acme/next", "tea/private"
OPEN_HEAD, CLOSED_HEAD = "a" * 40, "b" * 40
PUSHER = {"login": "forge-pusher", "name": "forge-pusher", "id": 4711, "email": "forge-pusher@example.com"}
GITLAB_ACTIONS = {"opened": "open", "synchronize": "update", "closed": "close"}
# No command leaves these rows: they are those of a crash, a locked mirror and an accepted loss of data.
ROWS_OF_FAULTS = """
INSERT INTO manifest_lock (holder_id, expires_at) VALUES (gen_random_uuid(), now());
INSERT INTO self_checks (process_id, node) VALUES (gen_random_uuid(), 'crashed');
INSERT INTO repository_reason_codes (repository_id, code, message)
SELECT repository_id, 'mirror_locked', 'the mirror is in use by another fetch, a backup or maintenance'
  FROM repositories WHERE name = 'mirror';
INSERT INTO missing_repositories (repository_id, storage_id, name, is_settled)
SELECT gen_random_uuid(), storage_id, 'given-up', true FROM storages;
"""


def public_clone_urls(name):
    """The fields by which each forge lists a clone URL that is not at the connection's address."""
    url = f"https://public.invalid/{name}.git"
    return {"clone_url": url, "http_url_to_repo": url}


def report_push(site, address, name, commit):
    """Sends the webhook of a push to main, which names its account in the fields of each forge."""
    org = name.partition("/")[0]
    body = {"ref": "refs/heads/main", "after": commit, "sender": PUSHER, "pusher": PUSHER, **subject(site, name)}
    body |= {"user_id": PUSHER["id"], "user_username": PUSHER["login"], "user_email": PUSHER["email"]}
    event = "Push Hook" if FORGES[org] == "gitlab" else "push"
    assert send_hook(site, address, org, event, f"push-{commit}", body) == 202


def change_pull_request(site, address, name, action, number, head, updated_at=None):
    """Sends the webhook of a pull request with its head and state. The action has GitHub's name."""
    org = name.partition("/")[0]
    fields = {"title": "Change é", "updated_at": updated_at or site.receiver.forge.timestamp()}
    if FORGES[org] == "gitlab":
        event = "Merge Request Hook"
        fields |= {"iid": number, "action": GITLAB_ACTIONS[action], "source_branch": "topic"}
        fields |= {"state": "closed" if action == "closed" else "opened", "last_commit": {"id": head}}
        body = {"object_kind": "merge_request", "object_attributes": fields}
    else:
        event = "pull_request"
        fields |= {"number": number, "state": "closed" if action == "closed" else "open"}
        body = {"action": action, "number": number, "pull_request": fields | {"head": {"sha": head, "ref": "topic"}}}
    assert send_hook(site, address, org, event, f"{name}-{action}-{head}", body | subject(site, name)) == 202


def report_check_run(site, address, commit):
    """GitHub gets a passed check run in REVIEWED, and sends its webhook, which no endpoint selects."""
    with site.receiver.forge.edit() as state:
        runs = state.setdefault("check_runs", {})
        run = {"id": 900 + len(runs), "name": "ci/check", "conclusion": "success", "head_sha": commit}
        runs[commit] = [run | {"app": {"slug": "checks"}, "check_suite": {"id": run["id"]}}]
    body = {"action": "completed", "check_run": run, **subject(site, REVIEWED)}
    assert send_hook(site, address, "acme", "check_run", f"check-{commit}", body) == 202


def serve(site, address):
    add_invisible_repository(site, address)
    add_pull_requests(site, address)
    add_endpoint(site, "shipments", "--aggregate shipment-1 --event-type shipment.*")
    site.run("git", "init", "--bare", "--template=", "volume/app.git")
    (site.root / "current").symlink_to("volume")
    site.cli("repo watch current --prefix linked")
    site.cli("apply -f manifest.toml --offline")
    site.cli("repo confirm forge/migrated --dry-run")
    site.wait_for_rows(1, "forge_unlisted_repositories WHERE state = 'invisible'")


def add_invisible_repository(site, address):
    create_upstream(site, INVISIBLE, is_visible=False)
    site.credentials["invisible commit"] = site.run("git", "-C", f"{INVISIBLE}.git", "rev-parse", "main")
    report_push(site, address, INVISIBLE, site.credentials["invisible commit"])


def add_pull_requests(site, address):
    """A push has a check run, one pull request awaits its build, another is closed, and a last push has no webhook."""
    listed = {"pushed_at": site.receiver.forge.timestamp(), **public_clone_urls(REVIEWED)}
    create_upstream(site, REVIEWED, is_empty=True, **listed)
    site.cli("forge sync acme")
    events = "--format github --event-type push --event-type pull_request --skip-deletions"
    deadline = "--expect-status ci/* --expect-within 1h --expect-pull-requests no-forks"
    add_endpoint(site, "reviews", f"--repo ACME/ne* {events} {deadline}")

    commit = push_upstream(site, REVIEWED)
    report_push(site, address, REVIEWED, commit)
    wait_for_push(site, commit)
    report_check_run(site, address, commit)
    for action, number, head in (("opened", 1, OPEN_HEAD), ("opened", 2, CLOSED_HEAD), ("closed", 2, CLOSED_HEAD)):
        change_pull_request(site, address, REVIEWED, action, number, head)
    for built, state in ((commit, "finished"), (OPEN_HEAD, "expected"), (CLOSED_HEAD, "dismissed")):
        wait_for_build(site, built, state)

    unreported = push_upstream(site, REVIEWED)
    site.cli(f"repo fetch {REVIEWED}")
    wait_for_push(site, unreported)


def leave_pending(site):
    site.sql("""SELECT outbox_publish('shipment.sent', 'shipment-1', '{"shipment": 1}')""")


def finish(site):
    site.sql(ROWS_OF_FAULTS)


def inspect(site):
    lines = ("endpoint show reviews", "endpoint show shipments", f"repo show {REVIEWED}")
    return {line: site.cli(line) for line in lines}


def relocate(site, old_root):
    site.move_column("watches", "typed_path", old_root)


def resume(_site, _address):
    pass


def operate(site, address):
    route = "repos/ci/app/commits/passed"
    site.outputs.append((f"GET /api/v3/{route}", status_api(site, address, route)))
    site.outputs.append(("GET /-/search?q=app", page_status(address, "search?q=app", site.credentials["session"])))
    site.cli("forge set acme --interval auto")


def operate_offline(site):
    site.cli("storage accept-database")
    site.cli("restore --resume")
