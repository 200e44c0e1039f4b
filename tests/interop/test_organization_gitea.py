"""One `apply` follows an organization on a real Gitea, which changes while the receiver is down and surehook is killed."""

import hashlib
import hmac
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

import pytest
from harness import gitea, watch
from harness.follow import send
from harness.history import ZERO
from harness.processes import free_port, run, wait_for
from harness.surehook import SECRET
from harness.web import Request, recorder

pytestmark = pytest.mark.follow_gitea

REPOSITORIES = 50
ROUNDS = 4
FILE = """
[forges.acme]
kind = "gitea"
url = "http://127.0.0.1:{forge_port}"
org = "acme"
token = {{ file = "token" }}
interval_s = 30
allow_private = true

[endpoints.ci]
url = "http://127.0.0.1:{receiver_port}/"
repositories = ["acme/*"]
format = "gitea"
event_types = ["push", "delete", "pull_request"]
secret = {{ file = "secret" }}
allow_private = true
"""


@contextmanager
def hook_log(port):
    """Forwards webhooks to surehook. Yields its own URL, and each request with surehook's status, or 502."""
    hooks = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            body, status = self.rfile.read(int(self.headers["Content-Length"])), 502
            headers = {name.lower(): value for name, value in self.headers.items()}
            with suppress(OSError, HTTPException):
                status = send(port, "POST", self.path, body, headers)[0]
            hooks.append((Request(self.path, headers, body), status))
            with suppress(OSError):
                self.send_response_only(status)
                self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as httpd:
        thread = threading.Thread(target=httpd.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield f"http://127.0.0.1:{httpd.server_port}", hooks
        finally:
            httpd.shutdown()
            thread.join()


class Organization:
    def __init__(self, forge):
        self.forge = forge
        self.names = {}  # By Gitea's id.
        self.unsent = {}  # The refs that each repository had before it was followed.
        self.files = 0
        self.pull_requests = 0
        for name in ("acme", "other"):
            forge.post("orgs", {"username": name})
        self.create("other/origin")
        for tag in ("old-1", "old-2"):
            forge.post("repos/other/origin/tags", {"tag_name": tag, "target": "main"})
        for number in range(REPOSITORIES):
            name = f"acme/r{number}"
            repository_id = self.create(name)
            if number % 10 == 0:
                forge.post(f"repos/{name}/tags", {"tag_name": "old-1", "target": "main"})
            self.unsent[repository_id] = self.refs(name)
        self.names = {key: name for key, name in self.names.items() if name.startswith("acme/")}

    def create(self, full_name):
        owner, name = full_name.split("/")
        options = {"name": name, "private": True, "auto_init": True, "default_branch": "main"}
        repository_id = self.forge.post(f"orgs/{owner}/repos", options)["id"]
        self.names[repository_id] = full_name
        return repository_id

    def refs(self, name):
        directory = self.forge.repositories / f"{name}.git"
        lines = run(["git", f"--git-dir={directory}", "show-ref", "--heads", "--tags"]).splitlines()
        return {ref: value for value, ref in map(str.split, lines)}

    def commit(self, name, **options):
        self.files += 1
        self.forge.post(f"repos/{name}/contents/file-{self.files}", {"content": "YQ==", **options})

    def open_pull_request(self, name):
        self.pull_requests += 1
        branch = f"topic-{self.pull_requests}"
        self.commit(name, new_branch=branch)
        self.forge.post(f"repos/{name}/pulls", {"head": branch, "base": "main", "title": f"Änderung {branch}"})

    def change(self, number):
        """One of each kind of change."""
        forge, ids = self.forge, {name: key for key, name in self.names.items()}
        self.open_pull_request(f"acme/r{number}")
        self.create(f"acme/new{number}")
        self.open_pull_request(f"acme/new{number}")

        # Gitea allows one fork of a repository for each owner, so the forks form a chain.
        source = f"acme/fork{number - 1}" if number else "other/origin"
        fork = forge.post(f"repos/{source}/forks", {"organization": "acme", "name": f"fork{number}"})
        self.names[fork["id"]], self.unsent[fork["id"]] = fork["full_name"], self.refs(source)
        self.commit(fork["full_name"], new_branch=f"feature-{number}")

        forge.request("PATCH", f"repos/acme/r{10 + number}", {"name": f"renamed{number}"})
        self.names[ids[f"acme/r{10 + number}"]] = f"acme/renamed{number}"
        self.commit(f"acme/renamed{number}")
        self.open_pull_request(f"acme/renamed{number}")

        forge.request("DELETE", f"repos/acme/r{20 + number}")
        del self.names[ids[f"acme/r{20 + number}"]]

        name = f"acme/r{30 + number}"
        self.commit(name)
        self.commit(name, new_branch="short-lived")
        forge.post(f"repos/{name}/tags", {"tag_name": "v1", "target": "main"})
        forge.request("DELETE", f"repos/{name}/branches/short-lived")
        forge.request("DELETE", "repos/acme/r0/branches/topic-1" if number == 1 else f"repos/{name}/tags/v1")

    def differences(self, requests):
        """The repositories whose refs, after these webhooks, are not those of the upstream."""
        refs = {key: dict(self.unsent.get(key, {})) for key in self.names}
        for request in {request.headers["x-gitea-delivery"]: request for request in requests}.values():
            event, body = request.headers["x-gitea-event"], request.payload
            known = refs.get(body["repository"]["id"], {})
            if event == "push" and body["after"] != ZERO:
                known[body["ref"]] = body["after"]
            elif event == "delete":
                known.pop(f"refs/{'tags' if body['ref_type'] == 'tag' else 'heads'}/{body['ref']}", None)
        pairs = {name: (refs[key], self.refs(name)) for key, name in self.names.items()}
        return {name: pair for name, pair in pairs.items() if pair[0] != pair[1]}


def change_of(request):
    """One pull request can have several events: Gitea closes it when its branch is deleted."""
    return request.payload.get("pull_request", {}).get("id"), request.payload.get("action")


def test_refs_and_acknowledged_hooks_survive_kills(tmp_path):
    with (
        gitea.start(tmp_path / "gitea.log") as forge,
        watch.start(tmp_path / "surehook.log") as follower,
        hook_log(follower.surehook.port) as (hook_url, hooks),
        ThreadPoolExecutor(1) as background,
    ):
        acme, port, surehook = Organization(forge), free_port(), follower.surehook
        (tmp_path / "token").write_text(forge.token)
        (tmp_path / "secret").write_text(SECRET)
        (tmp_path / "acme.toml").write_text(FILE.format(forge_port=forge.port, receiver_port=port))
        changes = surehook("apply", "-f", f"{tmp_path}/acme.toml")["changes"]
        [added] = [change for change in changes if change["kind"] == "forge"]
        url = hook_url + urlsplit(added["hook_url"]).path
        config = {"url": url, "content_type": "json", "secret": added["hook_secret"]}
        events = ["push", "create", "delete", "fork", "repository", "pull_request"]
        forge.post("orgs/acme/hooks", {"type": "gitea", "active": True, "events": events, "config": config})
        before = follower.repositories()
        assert sorted(before) == sorted(acme.names.values())

        def acknowledged():
            return [hook for hook, status in hooks if status == 202 and hook.headers["x-gitea-event"] == "pull_request"]

        # The server is up, then down, and then killed just after it has acknowledged a pull request.
        acme.change(0)
        wait_for("the first pull requests", lambda: len(acknowledged()) >= acme.pull_requests)
        with follower.killed():
            acme.change(1)
            wait_for("the lost closing", lambda: any(hook.payload.get("action") == "closed" for hook, _ in hooks))
        for number in range(2, ROUNDS):
            count, changing = len(acknowledged()), background.submit(acme.change, number)
            wait_for("a pull request", lambda count=count: len(acknowledged()) > count)
            with follower.killed():
                pass
            changing.result()

        with recorder(port) as (_, requests):

            def reconstructed():
                pulls = [request for request in requests if request.headers["x-gitea-event"] == "pull_request"]
                return [request for request in pulls if "x-event-reconstructed" in request.headers]

            def reconstructed_changes():
                return {(sent.payload["pull_request"]["title"], sent.payload["action"]) for sent in reconstructed()}

            def relayed(hook):
                """A reconstructed event replaces a webhook that Gitea sends very late."""
                same = [request for request in requests if request.body == hook.body]
                same += [request for request in reconstructed() if change_of(request) == change_of(hook)]
                return {request.headers["x-gitea-delivery"] for request in same}

            def is_complete():
                surehook("endpoint", "retry", "ci")
                return not acme.differences(list(requests)) and all(map(relayed, acknowledged()))

            wait_for("the first webhook", lambda: surehook("endpoint", "retry", "ci") and requests)
            with follower.killed():
                pass
            # The refs can differ again for a moment, between the creation and the deletion of a short-lived branch.
            try:
                wait_for("every ref and pull request", is_complete)
            except AssertionError as error:
                pytest.fail(f"{error}; differences: {acme.differences(list(requests))}")
            wait_for("the closing", lambda: any(sent.payload.get("action") == "closed" for sent in requests))
            # Gitea may send further hooks from its queue at any time.
            final = acknowledged()
            wait_for("the acknowledged hooks", lambda: all(map(relayed, final)))
            assert [len(relayed(hook)) for hook in final] == [1] * len(final), reconstructed_changes()
            wait_for("the deletions of the short-lived refs", is_complete)

        assert {status for _, status in hooks} <= {202, 502, 503} and len(acknowledged()) >= 3 + ROUNDS - 2
        # Only the pull request whose branch was deleted has changed since its opening.
        later_changes = {(title, action) for title, action in reconstructed_changes() if action != "opened"}
        assert later_changes == {("Änderung topic-1", "closed")}
        bodies = {}
        for request in requests:
            assert bodies.setdefault(request.headers["x-gitea-delivery"], request.body) == request.body
            signature = hmac.new(SECRET.encode(), request.body, hashlib.sha256).hexdigest()
            assert request.headers["x-gitea-signature"] == signature
            assert "old-" not in request.payload.get("ref", ""), request.payload
        # The native endpoint for all repositories did not select pull requests.
        assert {request.headers["x-event-type"] for request in follower.requests} == {"RepositoryPushed"}
        # Gitea's own push bodies are passed on, each under one delivery id.
        pushes = {hook.body for hook, _ in hooks if hook.headers["x-gitea-event"] == "push"}
        passed_on = [body for body in bodies.values() if body in pushes]
        assert passed_on and len(passed_on) == len(set(passed_on))
        not_selected = {"create", "fork", "repository"}
        withheld = {hook.body for hook, _ in hooks if hook.headers["x-gitea-event"] in not_selected}
        assert withheld and withheld.isdisjoint(bodies.values())

        # A deletion needs confirmation unless its hook arrived.
        deleted = [f"acme/r{20 + number}" for number in range(ROUNDS)]
        accepted = [hook.payload for hook, status in hooks if status == 202]
        reported = {body["repository"]["full_name"] for body in accepted if body.get("action") == "deleted"}
        synced = surehook("forge", "sync", "acme")
        assert deleted[0] in reported and reported <= set(synced["gone"])
        assert sorted(synced["gone"] + [skipped["name"] for skipped in synced["skipped"]]) == deleted
        pruned = surehook("forge", "sync", "acme", "--prune")
        assert (pruned["gone"], pruned["skipped"]) == (deleted, [])
        after = follower.repositories()
        for number in range(ROUNDS):
            assert after[f"acme/renamed{number}"]["repository_id"] == before[f"acme/r{10 + number}"]["repository_id"]
        assert not surehook("dlq", "list")
        print(f"\n{len(acknowledged())} of {acme.pull_requests} pull requests acknowledged, {len(bodies)} webhooks")
        print("reconstructed:", reconstructed_changes())
