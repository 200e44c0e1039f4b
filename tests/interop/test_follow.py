"""Follows repositories on a second surehook and on the local disk."""

import base64
import hmac
import itertools
import json
import ssl
from datetime import datetime
from urllib.parse import urlencode, urljoin, urlsplit

import pytest
from harness import watch
from harness.directories import public_directory
from harness.follow import assert_not_exposed, catch_up, link_to, push_through_kills, send
from harness.history import ZERO, Clone, Push
from harness.network import tunneling_proxy
from harness.processes import run, wait_for
from harness.surehook import Repository, Surehook
from harness.web import recorder

pytestmark = pytest.mark.follow
NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def follower(tmp_path_factory):
    with watch.start(tmp_path_factory.mktemp("follower") / "log", "[follow]\nalert_after_s = 1\n") as running:
        yield running


class Upstream:
    """A repository on the other surehook, with one commit, behind a faulty link."""

    def __init__(self, surehook, follower, link, directory):
        self.repository = Repository(surehook, f"upstream{next(NUMBERS)}")
        self.name, self.follower, self.link = self.repository.full_name, follower, link
        self.url, self.token_file = f"{link.url}/{self.name}.git", directory / "token"
        self.clone = Clone(directory / "clone", self.repository.remote)
        self.push()
        self.new_token()

    def new_token(self):
        self.token = self.repository.surehook("token", "create", "--read", self.name)
        self.token_file.write_text(self.token["token"] + "\n")

    def follow(self, *options, interval="1d"):
        options = [f"--token-file={self.token_file}", f"--interval={interval}", *options]
        remote = self.follower.surehook("repo", "follow", self.url, *options)
        # The two times are equal until the first poll, which can finish before the command does.
        wait_for("the first poll", lambda: (now := self.repo("remotes"))["next_poll_at"] != now["last_poll_at"])
        return remote

    def repo(self, command, *options):
        return self.follower.surehook("repo", command, self.name, *options)

    def push(self):
        self.clone.commit("Change", "file")
        return self.clone.push("update")


@pytest.fixture
def upstream(surehook, follower, tmp_path):
    with link_to(surehook.port) as link:
        yield Upstream(surehook, follower, link, tmp_path)
        for remote in follower.surehook("repo", "remotes"):
            follower.surehook("repo", "delete", remote["name"], "--purge")


def error_of(follower, *arguments):
    return run(["sh", "-c", '"$@" 2>&1', "sh", *follower.surehook.command, "repo", *arguments], status=1)


def localhost_tls(directory):
    certificate, key = directory / "ca.pem", directory / "key.pem"
    subject = ["-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost"]
    run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *subject, "-keyout", key, "-out", certificate])
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    return certificate, tls


def alerts(follower):
    return {alert["kind"]: alert for alert in follower.surehook("alert", "list") if alert["kind"].startswith("remote")}


def test_chains_are_unbroken_despite_lost_webhooks_and_kills(upstream, follower):
    remote = upstream.follow("--send-existing", interval="1s")
    with link_to(follower.surehook.port) as webhooks:
        # A 204 from the link keeps the upstream from retrying the dropped webhook.
        webhooks.overrides = itertools.cycle([204, None])
        url = webhooks.url + urlsplit(remote["hook_url"]).path
        upstream.repository.add_endpoint(url, "github", secret=remote["hook_secret"])
        push_through_kills(follower, remote, upstream.clone, upstream.link, upstream.token["token"], rounds=1)
        upstream.repository.finished_deliveries(1)
        assert set(webhooks.statuses) == {202, 204}


def test_only_signed_webhooks_trigger_a_fetch(upstream, follower, surehook):
    remote = upstream.follow()
    secret = upstream.repo("set-remote", "--rotate-hook-secret")["hook_secret"]
    path = urlsplit(remote["hook_url"]).path

    def post(headers, body=b"{}", to=path):
        return send(follower.surehook.port, "POST", to, body, headers)[0]

    assert post({}) == post({"X-Hub-Signature-256": "sha256="}) == post({"X-Gitea-Signature": "0" * 64}) == 401
    assert post({"X-Gitlab-Token": remote["hook_secret"]}) == 401
    assert post({"X-Gitlab-Token": secret}, to=path[:-12] + "0" * 12) == 404
    assert upstream.repo("remotes")["last_hook_at"] is None
    assert post({"X-Gitlab-Token": secret}, json.dumps({"ref": "refs/heads/main", "after": ZERO}).encode()) == 202

    def sign(body):
        return hmac.new(secret.encode(), body, "sha256").hexdigest()

    payload = json.dumps({"message": "é + 100% " * 20_000}, ensure_ascii=False).encode()
    form = urlencode({"payload": payload}).encode()
    # Gitea signs the value of a form, GitHub the whole form, and Bitbucket uses the header of GitHub's SHA-1 signature.
    assert post({"X-Gitea-Signature": sign(payload)}, form) == 202
    assert post({"X-Gitea-Signature": sign(payload)}, form + b"x") == 401
    assert post({"X-Hub-Signature-256": f"sha256={sign(form)}"}, form) == 202
    assert post({"X-Gitea-Signature": sign(payload)}, payload) == 202
    assert post({"X-Hub-Signature": f"sha256={sign(payload)}"}, payload) == 202
    assert post({"X-Hub-Signature": f"sha256={sign(form)}"}, payload) == 401

    upstream.repository.add_endpoint(remote["hook_url"], "native", secret=secret)
    with upstream.link.stalling() as stalled:
        first = upstream.push()
        wait_for("a fetch", stalled.is_set)
        # This webhook arrives during the fetch, and must cause another.
        second = upstream.push()
        upstream.repository.assert_published(1)
    follower.expect(upstream.name, first, second)
    surehook("endpoint", "remove", upstream.repository.name)


def test_a_mirror_reports_its_upstream_and_is_read_only_until_unfollowed(upstream, follower, surehook):
    upstream.follow()
    clone, name = upstream.clone, upstream.name
    first, second = upstream.push(), upstream.push()
    clone.git("push", clone.remotes[0], "main:refs/heads/trunk", "main:refs/pull/1/head")
    surehook("repo", "set", name, "--default-branch=trunk")
    assert upstream.repo("fetch")["updated"] == 2
    combined = Push("", first.ref, first.before, second.after, None)
    event, _ = follower.expect(name, combined, Push("", "refs/heads/trunk", ZERO, second.after, None))
    assert (event["reconstructed"], event["pusher"], event["total_commits"]) == (True, None, 2)
    expected = {"clone_url": upstream.url, "web_url": upstream.url.removesuffix(".git"), "default_branch": "trunk"}
    assert expected.items() <= event["repository"].items()
    assert upstream.repo("show")["origin"] == "followed"
    assert (upstream.repo("fetch")["updated"], upstream.link.packs) == (0, 2)

    token = follower.surehook("token", "create", "--push", name)["token"]
    mirror = f"http://x:{token}@127.0.0.1:{follower.surehook.port}/{name}.git"
    clone.git("clone", mirror, "../copy")
    assert clone.git("-C", "../copy", "rev-parse", "trunk") == second.after
    clone.remotes = (mirror,)
    with pytest.raises(AssertionError, match="read-only mirror"):
        upstream.push()
    assert upstream.repo("unfollow")["origin"] == "hosted"
    assert not follower.expect(name, upstream.push())[0]["reconstructed"]


def test_forge_formats_mark_only_fetched_events(upstream, follower):
    upstream.follow()
    formats = ("github", "gitea", "gitlab")
    with recorder() as (url, requests):
        upstream.repository.add_endpoint(urljoin(url, "/hosted"), "github")
        for name in formats:
            target = ["--repo", upstream.name, "--url", urljoin(url, f"/{name}"), "--allow-private"]
            follower.surehook("endpoint", "add", name, "--format", name, *target)
        upstream.push()
        upstream.repo("fetch")
        wait_for("the webhooks", lambda: len({request.path for request in requests}) == 4)
    marks = {request.path: request.headers.get("x-event-reconstructed") for request in requests}
    assert marks == {"/hosted": None} | {f"/{name}": "true" for name in formats}


def test_a_failed_fetch_changes_nothing(upstream, follower):
    clone, name, link = upstream.clone, upstream.name, upstream.link
    clone.git("push", clone.remotes[0], "main:refs/heads/a/b")
    link.cuts_packs = True
    error_of(follower, "follow", upstream.url, f"--token-file={upstream.token_file}")
    assert name not in follower.repositories()
    assert not list(follower.data.glob("repositories/.new/*"))
    link.cuts_packs = False
    upstream.follow("--send-existing")
    upstream.repo("set-remote", "--paused")
    upstream.push()
    for refspec in (":a/b", "main:refs/heads/a"):
        clone.git("push", clone.remotes[0], refspec)

    mirror = follower.data / f"repositories/{name}.git"
    refs = clone.git("ls-remote", str(mirror))
    link.cuts_packs = True
    for status, expected in [(None, "Cannot fetch"), (301, "redirects"), (404, "not exist"), (500, "Basic ***")]:
        link.overrides = itertools.repeat(status)
        assert expected in error_of(follower, "fetch", name)
    assert clone.git("ls-remote", str(mirror)) == refs

    link.overrides, link.cuts_packs = itertools.repeat(None), False
    leftovers = [mirror / file for file in ("refs/heads/main.lock", "packed-refs.lock", "objects/pack/tmp_pack_x")]
    run(["touch", "--date=2 days ago", *leftovers])
    upstream.repo("set-remote", "--paused=false")
    catch_up(follower, name, clone)
    assert not any(file.exists() for file in leftovers)


def test_outages_and_revoked_tokens_raise_alerts(upstream, follower, surehook):
    upstream.follow(interval="1s")
    upstream.link.overrides = itertools.repeat(503)
    assert "503" in wait_for("an alert", lambda: alerts(follower).get("remote_unreachable"))["details"]
    surehook("token", "revoke", upstream.token["token_id"])
    upstream.link.overrides = itertools.repeat(None)
    wait_for("the other alert", lambda: list(alerts(follower)) == ["remote_rejected"])
    assert follower.gauge("surehook_remotes_failing") == 1
    assert f"set-remote {upstream.name}" in json.dumps(follower.surehook("doctor", status=1))

    push = upstream.push()
    upstream.new_token()
    upstream.repo("set-remote", f"--token-file={upstream.token_file}")
    follower.expect(upstream.name, push)
    wait_for("the alert to resolve", lambda: not alerts(follower))
    # Neither change is saved. The second fails because the token is not sent to another server.
    for change in ("--no-token", f"--url=http://127.0.0.1:{surehook.port}/{upstream.name}.git"):
        assert "credentials are missing" in error_of(follower, "set-remote", upstream.name, change)
    follower.expect(upstream.name, upstream.push())


def test_missing_refs_need_confirmation(follower, tmp_path):
    bare = tmp_path / "local.git"
    clone = Clone(tmp_path / "clone", str(bare))
    clone.git("init", "--bare", str(bare))
    clone.commit("First")
    clone.push("first")
    branches = [f"refs/heads/b{number}" for number in range(25)]
    clone.git("push", str(bare), *(f"main:{branch}" for branch in branches))
    follower.surehook("repo", "follow", bare.as_uri(), "--interval=1s")

    (bare / "refs/heads").rename(bare / "hidden")
    assert "26" in wait_for("an alert", lambda: alerts(follower).get("remote_refs_missing"))["details"]
    # A partial restore must not delete the remainder.
    (bare / "hidden/b1").rename(bare / "b1")
    (bare / "hidden").rename(bare / "refs/heads")
    assert "no longer lists 1 of" in error_of(follower, "fetch", "local")
    (bare / "b1").rename(bare / "refs/heads/b1")
    wait_for("the alert to resolve", lambda: not alerts(follower))

    follower.surehook("repo", "set-remote", "local", "--paused")
    clone.git("push", "--delete", str(bare), *branches)
    clone.commit("Second")
    update = clone.push("update")
    clone.git("push", str(bare), "main:refs/heads/b0/child")
    assert "--prune" in error_of(follower, "fetch", "local")
    follower.expect("local", update)
    assert follower.surehook("repo", "fetch", "local", "--prune")["deleted"] == 25
    deletions = [Push("", branch, update.before, ZERO, None) for branch in branches]
    follower.expect("local", *deletions, Push("", "refs/heads/b0/child", ZERO, update.after, None))
    follower.surehook("repo", "delete", "local")


def test_refs_that_cannot_be_stored_do_not_stop_the_others(follower, tmp_path):
    bare = tmp_path / "odd.git"
    clone = Clone(tmp_path / "clone", str(bare))
    clone.git("init", "--bare", str(bare))
    clone.commit("First", "file")
    commit, tree = clone.push("first").after, clone.git("rev-parse", "main^{tree}")

    def advertise(refs):
        (bare / "packed-refs").write_text("".join(f"{value} refs/{name}\n" for name, value in sorted(refs.items())))

    def fetch(*created):
        clone.commit("Change", "file")
        update = clone.push("update")
        set_aside = follower.surehook("repo", "fetch", "odd")["set_aside"]
        follower.expect("odd", update, *(Push("", f"refs/{name}", ZERO, commit, None) for name in created))
        return set_aside

    refs = {"heads/a/b": commit, f"heads/{'x' * 251}": commit}
    advertise(refs)
    remote = follower.surehook("repo", "follow", bare.as_uri(), "--interval=1d")
    assert (remote["status"], "too long" in remote["set_aside"]) == ("refs_set_aside", True)

    storable = [f"tags/{'y' * 250}", "heads/c"]
    names = ["heads/a", "heads/c/d", f"heads/{'z' * 256}/z", "tags/" + "/".join(["deep"] * 300), *storable]
    advertise(refs | dict.fromkeys(names, commit) | {"heads/tree": tree})
    assert fetch(*storable).startswith("6 upstream refs")
    advertise(dict.fromkeys(["heads/a", *storable], commit) | {"heads/tree": tree})
    assert "refs/heads/tree" in follower.surehook("repo", "fetch", "odd")["set_aside"]
    follower.expect("odd", Push("", "refs/heads/a/b", commit, ZERO, None), Push("", "refs/heads/a", ZERO, commit, None))
    advertise(dict.fromkeys(["heads/a", "heads/tree", *storable], commit))
    assert fetch("heads/tree") is None
    follower.surehook("repo", "delete", "odd")


def test_a_combined_event_is_skipped_only_if_every_commit_is_marked(upstream, follower):
    upstream.follow()
    with recorder() as (url, requests):
        follower.surehook(
            "endpoint", "add", "ci", "--repo", upstream.name, "--url", url, "--allow-private", "--skip-ci"
        )
        heads = []
        for messages in (["Fix", "Bump [skip ci]"], ["[no ci]", "[skip ci]"], ["[skip ci]"], ["Last"]):
            for message in messages:
                upstream.clone.commit(message, "file")
                push = upstream.clone.push("update")
            heads.append(push.after)
            upstream.repo("fetch")
        wait_for("the last webhook", lambda: requests and requests[-1].payload["after"] == heads[-1])
    assert [request.payload["after"] for request in requests] == [heads[0], heads[-1]]


def test_a_change_does_not_list_pull_request_refs(upstream, follower):
    clone, link = upstream.clone, upstream.link
    clone.git("push", clone.remotes[0], "main:refs/heads/trunk")
    clone.git("push", clone.remotes[0], *(f"main:refs/pull/{number}/head" for number in range(300)))
    upstream.repository.surehook("repo", "set", upstream.name, "--default-branch=trunk")
    upstream.follow()
    push = upstream.push()
    upstream.repo("fetch")
    assert follower.expect(upstream.name, push)[0]["repository"]["default_branch"] == "trunk"
    # One listing of them has more than 60 bytes for each.
    assert link.bytes_sent < 300 * 60


def test_a_rate_limited_remote_is_left_alone(upstream, follower):
    remote = upstream.follow(interval="1s")
    upstream.link.overrides = itertools.repeat(429)
    state = wait_for("a failed poll", lambda: (now := upstream.repo("remotes"))["failures"] and now)
    wait = datetime.fromisoformat(state["next_poll_at"]) - datetime.fromisoformat(state["last_poll_at"])
    assert wait.total_seconds() >= 60

    # The second remote's polls show that the scheduler has had time to react to the webhook.
    hook = urlsplit(remote["hook_url"]).path
    assert send(follower.surehook.port, "POST", hook, b"{}", {"X-Gitlab-Token": remote["hook_secret"]})[0] == 202
    follower.surehook("repo", "follow", upstream.clone.directory.as_uri(), "--name=clock", "--interval=1s")
    polls = set()
    wait_for(
        "polls", lambda: polls.add(follower.surehook("repo", "remotes", "clock")["last_poll_at"]) or len(polls) > 3
    )
    assert upstream.link.statuses.count(429) == 1

    upstream.link.overrides = itertools.repeat(None)
    upstream.repo("fetch")
    follower.expect(upstream.name, upstream.push())


def test_a_clone_url_can_include_the_user_name(upstream, follower):
    plain, upstream.url = upstream.url, "git clone " + upstream.url.replace("://", "://ada@")
    assert upstream.follow()["remote_url"] == plain
    sent = base64.b64encode(f"ada:{upstream.token['token']}".encode()).decode()
    assert upstream.link.authorizations == {f"Basic {sent}"}
    assert "contains credentials" in error_of(follower, "follow", plain.replace("://", "://ada:password@"))


def test_a_hold_outlasts_failed_polls(upstream, follower):
    clone, name, link = upstream.clone, upstream.name, upstream.link
    tags = [f"refs/tags/{number}" for number in range(20)]
    clone.git("push", clone.remotes[0], *(f"main:{tag}" for tag in tags))
    upstream.follow()
    upstream.repo("set-remote", "--paused")
    clone.git("push", "--delete", clone.remotes[0], *tags)
    upstream.push()
    # The only poll that sees the whole loss fails during its download.
    link.cuts_packs = True
    assert "no longer lists" not in error_of(follower, "fetch", name)
    link.cuts_packs = False
    clone.git("push", clone.remotes[0], *(f"main^:{tag}" for tag in tags[1:]))
    for status, expected in [(None, "no longer lists 1 of"), (503, "503"), (None, "no longer lists 1 of")]:
        link.overrides = itertools.repeat(status)
        assert expected in error_of(follower, "fetch", name)
    assert upstream.repo("fetch", "--prune")["deleted"] == 1
    clone.git("push", "--delete", clone.remotes[0], tags[1])
    assert upstream.repo("fetch")["deleted"] == 1


def test_the_api_refuses_local_paths_and_private_addresses(upstream, follower):
    token = follower.surehook("token", "create", "--admin")["token"]

    def api(method, path, body=None):
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        encoded = b"" if body is None else json.dumps(body).encode()
        status, _, response = send(follower.surehook.port, method, f"/api/v1/{path}", encoded, headers)
        assert upstream.token["token"].encode() not in response
        return status, json.loads(response)

    for host in ("127.0.0.1", "localhost"):
        status, problem = api("POST", "remotes", {"url": upstream.url.replace("127.0.0.1", host)})
        assert (status, "not a public address" in problem["detail"]) == (422, True)
    assert upstream.link.statuses == []
    local = {"url": upstream.clone.directory.as_uri()}
    assert api("POST", "remotes", local)[0] == 403

    access = {"token": upstream.token["token"], "allow_private": True}
    status, remote = api("POST", "remotes", {"url": upstream.url, "name": "by-api", "access": access})
    assert (status, remote["hook_url"].endswith(remote["repository_id"])) == (201, True)
    assert api("PATCH", "remotes/by-api", local)[0] == 403
    assert api("PATCH", "remotes/by-api", {"interval_s": 0})[0] == 422
    assert api("PATCH", "remotes/by-api", {"paused": True})[1]["status"] == "paused"
    push = upstream.push()
    assert api("POST", "remotes/by-api/fetch", {})[0] == 200
    follower.expect("by-api", push)
    assert [item["name"] for item in api("GET", "remotes")[1]["items"]] == ["by-api"]
    assert api("DELETE", "remotes/by-api")[0] == 200
    assert api("GET", "remotes/by-api")[0] == 404
    assert api("GET", "audit")[1]["items"][0]["action"] == "remote.unfollow"


def test_fetches_use_the_outbound_proxy(upstream, surehook, tmp_path):
    certificate, tls = localhost_tls(tmp_path)
    name, direct, token = upstream.name, upstream.url, f"--token-file={upstream.token_file}"
    with tunneling_proxy() as proxy, link_to(surehook.port, tls) as link:
        config = f'[outbound]\nproxy = "http://bot:hunter2@127.0.0.1:{proxy.port}"\nno_proxy = ["127.0.0.1"]\n'
        with watch.start(tmp_path / "log", config) as follower:
            follower.surehook.command.append(f"--config={tmp_path / 'log.toml'}")
            upstream.follower, upstream.url = follower, f"{link.url}/{name}.git"
            follower.surehook("repo", "follow", direct, token, "--name=direct")
            assert "not a public address" in error_of(follower, "follow", upstream.url, "--allow-private=false")
            assert proxy.requests == []
            error = error_of(follower, "follow", upstream.url)
            assert f"proxy http://127.0.0.1:{proxy.port}" in error and "hunter2" not in error

            proxy.target = upstream.link.server_port
            follower.surehook("repo", "follow", direct.replace("127.0.0.1", "localhost"), token, "--name=plain")
            follower.surehook("repo", "delete", "plain")
            assert proxy.requests[-1] == (
                f"localhost:{proxy.target}",
                "Basic " + base64.b64encode(b"bot:hunter2").decode(),
            )

            proxy.target = link.server_port
            assert "certificate is not trusted" in error_of(follower, "follow", upstream.url)
            upstream.follow(f"--ca-file={certificate}", interval="1s")
            with link.stalling() as stalled:
                push = upstream.push()
                wait_for("a fetch", stalled.is_set)
                assert_not_exposed("hunter2", follower, name)
            follower.expect(name, push)
            proxy.target = None
            wait_for("the server's poll to fail", lambda: "proxy" in str(upstream.repo("remotes")["last_error"]))


@pytest.mark.slow
def test_an_https_remote_survives_backup_and_restore(upstream, follower, surehook, tmp_path):
    certificate, tls = localhost_tls(tmp_path)
    with link_to(surehook.port, tls) as link, public_directory() as data:
        upstream.url = f"{link.url}/{upstream.name}.git"
        assert "certificate is not trusted" in error_of(follower, "follow", upstream.url)
        upstream.follow(f"--ca-file={certificate}")
        follower.surehook("backup", str(tmp_path / "backup"))
        push = upstream.push()
        upstream.repo("fetch")
        [original] = follower.expect(upstream.name, push)

        restored = Surehook([follower.surehook.command[0], "--data", data], 0)
        restored("restore", str(tmp_path / "backup"), "--resume")
        restored("repo", "fetch", upstream.name)
        assert [e["event_id"] for e in restored("event", "list", "--repo", upstream.name)] == [original["event_id"]]


def test_an_empty_upstream_can_turn_out_to_use_sha256(follower):
    with public_directory() as directory:
        bare = directory / "empty.git"
        git = ["git", "--git-dir", bare, "-c", "user.name=Test", "-c", "user.email=test@example.com"]
        run(["git", "init", "--bare", "--object-format=sha256", bare])
        follower.surehook("repo", "follow", bare.as_uri(), "--name=empty", "--interval=1d")

        tree = run([*git, "mktree"], input="")
        for branch in ("main", "topic"):
            commit = run([*git, "commit-tree", tree, "-m", branch])
            run([*git, "branch", branch, commit])
            follower.surehook("repo", "fetch", "empty")
            assert commit in str(follower.surehook("event", "list", "--repo=empty"))
        follower.surehook("repo", "delete", "empty", "--purge")
