"""A real Gitea with an internal address and a capitalized organization, which is then installed again."""

import hmac
import time
from urllib.parse import parse_qs, urlsplit

import pytest
from harness import gitea, watch
from harness.follow import send
from harness.history import ZERO
from harness.processes import free_port, wait_for
from harness.surehook import SECRET
from harness.web import recorder

pytestmark = pytest.mark.identities

# It appears only in payloads, and cannot be resolved.
PUBLIC_URL = "https://git.example.invalid"
SIGNATURES = ["x-gitea-signature", "x-gogs-signature", "x-hub-signature", "x-hub-signature-256"]


def create(forge, *names):
    """Creates the organization, and returns the ids of its repositories."""
    forge.post("orgs", {"username": "Acme"})
    options = {"private": True, "auto_init": True, "default_branch": "main"}
    return [forge.post("orgs/acme/repos", {"name": name, **options})["id"] for name in names]


def commit(forge, name):
    path = f"repos/acme/{name}/contents/file-{time.time_ns()}"
    return forge.post(path, {"content": "YQ=="})["commit"]["sha"]


def connect(forge, surehook, tmp_path, *options):
    (tmp_path / "token").write_text(forge.token)
    source = ["--kind=gitea", f"--url=http://127.0.0.1:{forge.port}", "--org=acme", "--allow-private"]
    return surehook("forge", "add", "acme", *source, f"--token-file={tmp_path}/token", *options)


def add_endpoint(surehook, name, scope, url, *options):
    target = ["--repo", scope, "--url", url + name, "--format=gitea", "--secret", SECRET, "--allow-private"]
    surehook("endpoint", "add", name, *target, *options)


def add_hook(forge, url, secret, content_type):
    config = {"url": url, "content_type": content_type, "secret": secret}
    forge.post("orgs/acme/hooks", {"type": "gitea", "active": True, "events": ["issues"], "config": config})


def at(requests, name):
    return [request for request in list(requests) if request.path == f"/{name}"]


def test_names_in_any_case_public_urls_and_a_reinstallation(tmp_path):
    port = free_port()
    with watch.start(tmp_path / "surehook.log") as follower, recorder() as (url, requests):
        surehook = follower.surehook

        def push(forge, name):
            """Returns the webhook of a new commit, at the endpoint for the whole organization."""
            sha = commit(forge, name)
            surehook("repo", "fetch", f"Acme/{name}")
            found = wait_for(name, lambda: [each for each in at(requests, "group") if each.payload["after"] == sha])
            return found[0].payload

        with gitea.start(tmp_path / "first.log", port, PUBLIC_URL) as forge:
            ids = create(forge, "api", "web", "issues")
            assert forge.request("PATCH", "repos/acme/issues", {"has_code": False})["has_code"] is False
            added = connect(forge, surehook, tmp_path)
            assert (added["status"], added["repositories"], added["excluded"]) == ("healthy", 2, 1)
            add_endpoint(surehook, "group", "acme/*", url)
            add_endpoint(surehook, "api", "acme/api", url)
            assert push(forge, "api")["repository"]["clone_url"] == f"{PUBLIC_URL}/Acme/api.git"
            wait_for("the endpoint of one repository", lambda: at(requests, "api"))

        with gitea.start(tmp_path / "second.log", port, PUBLIC_URL) as forge:
            assert create(forge, "web", "api") == ids[:2]
            first = commit(forge, "api")
            commit(forge, "web")
            (tmp_path / "token").write_text(forge.token)
            surehook("forge", "set", "acme", f"--token-file={tmp_path}/token")
            push(forge, "web")
            second = push(forge, "api")["after"]
            wait_for("the last push", lambda: at(requests, "api")[-1].payload["after"] == second)
            assert surehook("forge", "sync", "acme")["status"] == "healthy"

        pushes = [request.payload for request in at(requests, "api")[1:]]
        assert [(each["before"], each["after"]) for each in pushes] == [(ZERO, first), (first, second)]
        assert {each["repository"]["full_name"] for each in pushes} == {"Acme/api"}


def test_a_form_is_signed_as_gitea_signs_it_and_an_excluded_event_can_be_redelivered(tmp_path):
    with (
        gitea.start(tmp_path / "gitea.log") as forge,
        watch.start(tmp_path / "surehook.log") as follower,
        recorder() as (url, requests),
    ):
        surehook = follower.surehook
        create(forge, "api", "web")
        added = connect(forge, surehook, tmp_path, "--exclude=web")
        add_endpoint(surehook, "relayed", "acme/*", url, "--event-type=issues")
        add_hook(forge, added["hook_url"], added["hook_secret"], "form")
        add_hook(forge, url + "direct", SECRET, "form")
        forge.post("repos/acme/api/issues", {"title": "Ä + 100% & more"})
        [direct] = wait_for("Gitea's webhook", lambda: at(requests, "direct"))
        [relayed] = wait_for("the relayed webhook", lambda: at(requests, "relayed"))
        assert relayed.body == direct.body
        for name in [*SIGNATURES, "content-type", "x-gitea-event", "x-gitea-event-type"]:
            assert relayed.headers[name] == direct.headers[name], name

        # Gitea's own replay has a new id, so the test repeats its request, as GitHub and GitLab would.
        forge.post("repos/acme/web/issues", {"title": "Excluded"})
        [excluded] = wait_for("Gitea's second webhook", lambda: at(requests, "direct")[1:])
        [payload] = parse_qs(excluded.body.decode())["payload"]
        headers = {name: excluded.headers[name] for name in ("content-type", "x-gitea-event", "x-gitea-delivery")}
        headers["x-gitea-signature"] = hmac.digest(added["hook_secret"].encode(), payload.encode(), "sha256").hex()

        def redeliver():
            return str(send(surehook.port, "POST", urlsplit(added["hook_url"]).path, excluded.body, headers))

        assert "not about a repository" in redeliver()
        surehook("forge", "set", "acme", "--exclude=")
        assert "Stored" in redeliver()
        assert "already accepted" in redeliver()
        wait_for("the redelivery", lambda: at(requests, "relayed")[-1].body == excluded.body)
