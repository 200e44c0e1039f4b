"""Git requests, and the payloads of very large pushes."""

import gzip
import json
import os
import select
import uuid
from contextlib import ExitStack

import pytest
from harness.history import ZERO, Clone
from harness.limits import MEMORY_CAP, MIB, PACK_BYTES_MAX, covers, covers_each, occupy_git, packet, response_of
from harness.processes import wait_for
from harness.web import recorder

pytestmark = pytest.mark.limits
ID = "1" * 40


class Source(Clone):
    """A clone of a new repository."""

    def __init__(self, api, directory):
        self.api, self.name = api, uuid.uuid4().hex
        api("POST", "/repositories", {"name": self.name})
        super().__init__(directory, f"http://git:{api.token}@127.0.0.1:{api.port}/{self.name}.git")

    def add(self, message="Message", paths=(), name="Name", count=1):
        """Creates `main` with `count` commits, each of which changes all `paths`."""
        commit = f"commit refs/heads/main\ncommitter {name} <a@example.com> 1 +0000\ndata {len(message)}\n{message}\n"
        commit += "".join(f"M 644 :1 {path}\n" for path in paths)
        stream = "".join(f"blob\nmark :1\ndata <<END\n{number}\nEND\n{commit}" for number in range(count))
        self.git("fast-import", "--quiet", "--force", stdin=stream)
        return self

    def payload(self, *arguments):
        """Pushes, and returns the event."""
        events = f"/repositories/{self.name}/events?after="
        after = self.api("GET", f"{events}0")["next_after"]
        self.git("push", "--force", *self.remotes, *(arguments or ["main"]))
        return wait_for("the event", lambda: self.api.items(f"{events}{after}"))[0]["payload"]

    def assert_refused(self, reason, *arguments):
        with pytest.raises(AssertionError, match=reason):
            self.git("push", *self.remotes, *arguments)
        assert self.git("ls-remote", *self.remotes) == ""


@pytest.fixture
def source(api, tmp_path):
    return Source(api, tmp_path / "source")


@covers("Ref name")
def test_ref_name(source, limit):
    name = ("refs/heads/" + ("n" * 99 + "/") * (limit // 100 - 1)).ljust(limit, "n")
    source.add().assert_refused(f"ref name has too many bytes .limit: {limit}", f"main:{name}n")
    assert source.payload(f"main:{name}")["ref"] == name


@covers("Push options")
def test_push_options_before_a_large_pack(source, limit):
    option = "--push-option=" + "o" * (limit // 2 - 1)
    (source.directory / "noise").write_bytes(os.urandom(3 * MIB))
    source.commit("Large")
    source.assert_refused(f"options have too many bytes .limit: {limit}", option, option + "o", "main")
    assert len(source.payload(option, option, "main")["push_options"]) == 2


@covers("Pack")
def test_a_lowered_pack_limit(source, limit):
    assert limit > PACK_BYTES_MAX
    (source.directory / "noise").write_bytes(os.urandom(PACK_BYTES_MAX))
    source.git("config", "core.compression", "0")
    source.commit("Large")
    source.assert_refused("pack exceeds maximum allowed size", "main")


@covers("Refs per push")
def test_refs_per_push(routes, limit):
    commands = b"".join(packet(f"{ZERO} {ID} refs/tags/{number}") for number in range(limit + 1))
    response = response_of(routes["push"].begin(commands))
    assert response.status == 413 and f"too many refs in one push (limit: {limit})" in response.text


@covers_each(
    "name,start,line",
    ("Command list", "push", b"", f"shallow {ID}"),
    ("Fetch request", "fetch", packet("command=ls-refs"), "agent="),
)
def test_gzip_that_expands_beyond_the_memory_cap(routes, limit, name, start, line):
    block = packet(line.ljust(60_000)) * 16
    body = gzip.compress(start) + gzip.compress(block) * (2 * MEMORY_CAP // len(block))
    response = response_of(routes[name].with_headers({"Content-Encoding": "gzip"}).begin(body))
    assert response.status == 413 and str(limit) in response.text


@covers_each("name", ("Concurrent pushes", "push"), ("Concurrent fetches", "fetch"))
def test_further_git_requests_wait(surehook, routes, limit, name):
    with ExitStack() as stack:
        occupy_git(stack, surehook, routes[name], limit)
        waiting = routes[name].begin(b"00000000", 8)
        assert not select.select([waiting], [], [], 0.2)[0]
    assert response_of(waiting).status == 200


@covers("Commit, tag or tree object")
def test_a_huge_commit_is_reported_and_passes_filters(api, source, limit):
    formats = ["native", "github", "gitea", "gitlab", "slack"]
    with recorder() as (url, requests):
        settings = {"url": url, "repository": source.name, "allow_private": True, "paths": ["src"], "skip_ci": True}
        for name in formats:
            api("POST", "/endpoints", {"name": name, "format": name, "settings": settings})
        payload = source.add("m" * limit).payload()
        wait_for("the webhooks", lambda: len(requests) >= len(formats))
    assert payload["incomplete"] == [f"commit {payload['after']} is larger than {limit} bytes"]
    assert sum(request.payload.get("after") == payload["after"] for request in requests) == len(formats) - 1


@covers_each(
    "make,field,flag",
    ("Commit message", lambda size: {"message": "m" * size}, "message", "message_truncated"),
    ("Files per commit", lambda count: {"paths": range(count)}, "added", "files_truncated"),
    ("Commits", lambda count: {"count": count, "message": str(count)}, "commits", "commits_truncated"),
)
def test_truncation_is_flagged(source, limit, make, field, flag):
    for size in (limit, limit + 1):
        payload = source.add(**make(size)).payload()
        fields = payload | payload["head_commit"]
        assert (len(fields[field]), fields[flag]) == (limit, size > limit)


@covers("Author or committer field")
def test_author(source, limit):
    assert source.add(name="n" * (limit + 1)).payload()["head_commit"]["author"]["name"] == "n" * limit


@covers("Refs that a push is compared with")
def test_refs_that_a_push_is_compared_with(source: Source, limit: int) -> None:
    source.commit("First", "a")
    source.payload()
    source.commit("Second", "b")
    source.payload("main:topic")
    source.git("update-ref", "--stdin", stdin="".join(f"create refs/tags/{n} main~\n" for n in range(limit - 1)))
    source.git("push", *source.remotes, "--tags")
    source.git("push", *source.remotes, "main")
    events = f"/repositories/{source.name}/events?after={limit + 1}"
    (merge,) = wait_for("the last event", lambda: source.api.items(events))
    assert merge["payload"]["head_commit"]["pushed_before"]


@covers("Files per event")
def test_files_per_event(source, limit):
    commits = source.add(paths=range(limit // 20), count=21).payload()["commits"]
    assert sum(len(commit["added"] + commit["modified"]) for commit in commits) == limit
    assert commits[0]["files_truncated"]


@covers("Payloads per push")
def test_payloads_per_push(source, limit):
    size = 6 * 60_000
    tags = (limit + 4 * MIB) // size + 2
    source.add(message="\x01" * (size // 6))
    source.git("update-ref", "--stdin", stdin="".join(f"create refs/tags/{n:03} main\n" for n in range(tags)))
    source.payload("--tags")
    events = f"/repositories/{source.name}/events?after="
    (last,) = wait_for("the last event", lambda: source.api.items(f"{events}{tags - 1}"))
    assert last["payload"]["head_commit"]["message_truncated"] and len(json.dumps(last["payload"])) < 4096
    assert not source.api.items(f"{events}{limit // size - 1}")[0]["payload"]["head_commit"]["message_truncated"]


@covers("Directory depth")
def test_directory_depth(source, limit):
    paths = ["a/" * limit + "file", "b/" * (limit + 1) + "file"]
    head = source.add(paths=paths).payload()["head_commit"]
    assert (head["added"], head["files_truncated"]) == (paths[:1], True)


@covers_each(
    "options",
    ("Listed push options", lambda count: ["o"] * count),
    ("Listed push option", lambda size: ["o" * size]),
)
def test_listed_options(source, limit, options):
    payload = source.add().payload("main", *(f"--push-option={option}" for option in options(limit + 1)))
    assert payload["push_options"] == options(limit) and payload["incomplete"]


@covers("Push payload")
def test_paths_that_would_exceed_the_memory_cap(source, limit):
    source.add(paths=range(3000))
    tree = source.git("rev-parse", "main^{tree}")
    for _ in range(MEMORY_CAP // 3000 // 4000 + 1):
        tree = source.git("mktree", stdin=f"040000 tree {tree}\t{'d' * 4000}\n")
    payload = source.payload(source.git("commit-tree", "-m", "Deep", tree) + ":refs/heads/main")
    assert payload["head_commit"]["files_truncated"] and len(json.dumps(payload, separators=(",", ":"))) <= limit
