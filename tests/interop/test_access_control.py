"""Token expiry, authentication failures, public read and protected branches."""

import base64
import subprocess
from pathlib import Path

import pytest
from harness.api import Api
from harness.history import Clone
from harness.network import execute, fetch
from harness.processes import environment
from harness.surehook import Repository, start

pytestmark = pytest.mark.access


@pytest.fixture(scope="module")
def log(tmp_path_factory):
    return tmp_path_factory.mktemp("access") / "log"


@pytest.fixture(scope="module")
def surehook(log):
    config = log.with_name("surehook.toml")
    config.write_text('[http]\nauth_failures_per_minute = 12\ntrusted_proxies = ["127.0.0.1"]')
    with start(log, f"--config={config}") as running:
        yield running


def basic(password):
    return {"Authorization": "Basic " + base64.b64encode(f"git:{password}".encode()).decode()}


def refs(surehook, name, headers=(), service="upload-pack"):
    return fetch(surehook.port, f"/{name}.git/info/refs?service=git-{service}", headers).status


def sign_in(surehook, token, headers=()):
    form = {"Origin": f"http://127.0.0.1:{surehook.port}", "Content-Type": "application/x-www-form-urlencoded"}
    return fetch(surehook.port, "/-/sign-in", form | dict(headers), f"token={token}")


def rejected_push(clone, *refspecs):
    command = ["git", "push", *clone.remotes, *refspecs]
    done = subprocess.run(command, cwd=clone.directory, env=environment(), capture_output=True, text=True, check=False)
    assert done.returncode != 0
    return done.stderr


def test_use_is_recorded_and_expiry_applies_everywhere(surehook):
    surehook("repo", "create", "expiring")
    created = surehook("token", "create", "--admin", "--expires=90d")
    api, row = Api(surehook.port, created["token"]), f"token_id = '{created['token_id']}'"
    api.send("POST", "/tokens", {"is_admin": True, "expires_at": "2020-01-01T00:00:00Z"}).assert_problem(422)
    cookie = {"Cookie": sign_in(surehook, api.token).headers["Set-Cookie"].split(";")[0]}
    uses = [
        lambda: refs(surehook, "expiring", basic(api.token)),
        lambda: api.send("GET", "/tokens").status,
        lambda: fetch(surehook.port, "/-/tokens", cookie).status,
    ]
    for use in uses:
        execute(surehook, f"UPDATE tokens SET last_used_at = NULL WHERE {row}")
        assert use() == 200
        listed = surehook("token", "list")[0]
        assert listed["last_used_at"] and listed["expires_at"] == created["expires_at"]
    execute(surehook, f"UPDATE tokens SET expires_at = expires_at - interval '2160 hours' WHERE {row}")
    assert [use() for use in uses] == [401, 401, 303]


def test_failures_are_logged_and_limited_but_valid_tokens_work(surehook, log):
    surehook("repo", "create", "limited")
    client, wrong = {"X-Forwarded-For": "192.0.2.7"}, "sh_" + "w" * 43
    for attempt in (
        lambda: refs(surehook, "limited", client | basic(wrong)),
        lambda: Api(surehook.port, wrong).send("GET", "/tokens", None, client).json["status"],
        lambda: sign_in(surehook, wrong, client).status,
    ):
        # Enough to reach the limit even if a new minute begins meanwhile.
        assert 429 in [attempt() for _ in range(26)]
    assert refs(surehook, "limited", client | basic(Api.admin(surehook).token)) == 200
    assert refs(surehook, "limited", client) == refs(surehook, "limited", client | basic("")) == 401
    assert refs(surehook, "limited", {"X-Forwarded-For": "192.0.2.8"} | basic(wrong)) == 401
    assert 10 <= log.read_text().count("authentication failed client=192.0.2.7") <= 20
    assert wrong not in log.read_text()


def test_public_read_allows_only_fetching(surehook, log, tmp_path):
    name, clone = "team/open", Clone(tmp_path / "clone", Repository(surehook, "open").remote)
    clone.commit("First", "file")
    clone.push("create")
    assert any("push recorded" in line and 'pusher="team"' in line for line in log.read_text().splitlines())
    stranger = basic(surehook("token", "create", "--push=other")["token"])
    assert refs(surehook, name) == refs(surehook, "missing") == 401
    clone.git("clone", surehook("repo", "set", name, "--public-read")["clone_url"], "copy")
    assert (clone.directory / "copy/file").exists() and refs(surehook, name, stranger) == 200
    assert [refs(surehook, name, headers, "receive-pack") for headers in ((), stranger)] == [401, 403]
    Api(surehook.port, None).send("GET", f"/events?repository={name}").assert_problem(401)
    Api.admin(surehook)("PATCH", "/repositories/team%2Fopen", {"public_read": False})
    assert [refs(surehook, name, headers) for headers in ((), stranger)] == [401, 403]


def test_protected_branches_only_move_forward(surehook, tmp_path):
    name, remote = "team/guarded", Repository(surehook, "guarded").remote
    api, clone = Api.admin(surehook), Clone(tmp_path / "clone", remote)
    for pattern in ("", "a b", "v[12]", "{a,b}", "!main", "refs/tags/v1", "release/"):
        api.send("PATCH", "/repositories/team%2Fguarded", {"protected_branches": [pattern]}).assert_problem(422)
    changed = surehook("repo", "set", name, "--protect=refs/heads/main", "--protect=release/*")
    assert changed["protected_branches"] == ["main", "release/*"]
    for message in ("First", "Second"):
        clone.commit(message, "file")
        clone.git("push", remote, "main", "main:release/1/x", "main:maintenance")
    clone.git("commit", "--amend", "--message=Rewritten")
    clone.git("replace", "--graft", "HEAD", "HEAD@{1}")
    clone.git("push", remote, "refs/replace/*")

    before = clone.git("ls-remote", remote), surehook("repo", "show", name)["last_sequence"]
    assert "main is protected and cannot be force-pushed" in rejected_push(clone, "+main", "main:new")
    assert "release/1/x is protected and cannot be deleted" in rejected_push(clone, ":release/1/x")
    assert (clone.git("ls-remote", remote), surehook("repo", "show", name)["last_sequence"]) == before
    clone.git("push", remote, "+main:maintenance")
    surehook("repo", "set", name, "--protect=")
    clone.git("push", remote, "+main", ":release/1/x")


def test_protection_neither_replaces_nor_skips_another_hook(surehook, tmp_path):
    clone = Clone(tmp_path / "clone", Repository(surehook, "hooked").remote)
    clone.commit("First", "file")
    hook = Path(surehook.command[-1], "repositories/team/hooked.git/hooks/pre-receive")
    hook.parent.mkdir(exist_ok=True)
    hook.write_text('#!/bin/sh\nread -r _ _ ref; echo "own hook rejects $ref"; exit 1\n')
    hook.chmod(0o755)
    surehook("repo", "set", "team/hooked", "--protect=main")
    assert "rename it to pre-receive.local" in rejected_push(clone, "main")
    hook.rename(hook.with_suffix(".local"))
    assert "own hook rejects refs/heads/main" in rejected_push(clone, "main")
    clone.git("config", f"--file={hook.parent.parent}/config", "core.hooksPath", str(tmp_path))
    assert "core.hooksPath" in rejected_push(clone, "main")
