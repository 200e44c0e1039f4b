"""Sends the same pushes to Gitea and to surehook, and compares their webhooks field by field."""

import hmac
import re

import pytest
from harness import gitea
from harness.history import ZERO, Clone, every_kind_of_push
from harness.processes import wait_for
from harness.surehook import SECRET, all_events
from harness.web import recorder

pytestmark = pytest.mark.gitea

# Only Gitea's database knows these values, so only their types are compared.
FORGE_STATE = re.compile(
    r"""
    \.(pusher|sender|repository\.owner)\.(id|email|avatar_url|created)
    | \.repository\.(size|watchers_count|release_counter|created_at|updated_at)
    | \.repository\.(has_\w+|allow_\w+|internal_tracker\.\w+|permissions\.\w+)
    """,
    re.VERBOSE,
)
TRANSPORT_HEADERS = {"host", "user-agent", "content-length", "accept-encoding"}


def differences(expected, actual, path=""):
    if type(expected) is not type(actual):
        yield f"{path}: Gitea sends {expected!r}, surehook {actual!r}"
    elif isinstance(expected, dict):
        for key in sorted(expected.keys() ^ actual.keys()):
            yield f"{path}.{key}: only {'Gitea' if key in expected else 'surehook'} sends it"
        for key in sorted(expected.keys() & actual.keys()):
            yield from differences(expected[key], actual[key], f"{path}.{key}")
    elif isinstance(expected, list) and len(expected) == len(actual):
        for pair in zip(expected, actual, strict=True):
            yield from differences(*pair, f"{path}[]")
    elif expected != actual and not FORGE_STATE.fullmatch(path):
        yield f"{path}: Gitea sends {expected!r}, surehook {actual!r}"


def comparable_headers(request, names):
    """Replaces correct signatures and the delivery id with placeholders."""
    variable = {name: hmac.new(SECRET.encode(), request.body, name).hexdigest() for name in ("sha1", "sha256")}
    variable["id"] = request.headers["x-gitea-delivery"]
    headers = {name: value for name, value in request.headers.items() if name in names - TRANSPORT_HEADERS}
    for placeholder, text in variable.items():
        headers = {name: value.replace(text, f"<{placeholder}>") for name, value in headers.items()}
    return headers


def compare(clone, push, theirs, ours):
    """Yields every difference except the known ones, which are stated here."""
    names = theirs.headers.keys()
    yield from differences(comparable_headers(theirs, names), comparable_headers(ours, names), "headers")
    expected, actual = theirs.payload, ours.payload
    if push.name == "truncated":
        # Gitea lists the newest 5 commits with their files. surehook lists more, and omits all files from a
        # shortened payload so that a receiver does not mistake them for the complete list.
        del actual["commits"][len(expected["commits"]) :]
        for commit in (*expected["commits"], expected["head_commit"]):
            commit["modified"] = []
    if "commits" in expected:
        # Gitea sends the author date. surehook records only the committer date.
        for commit in filter(None, (*expected["commits"], expected["head_commit"])):
            commit["timestamp"] = clone.git("log", "-1", "--format=%cI", commit["id"]).replace("Z", "+00:00")
        # With nothing to compare, Gitea links to its home page.
        links = {"first push": f"commit/{push.after}", "delete tag": f"compare/{push.before}...{ZERO}"}
        if push.name in links:
            expected["compare_url"] += f"{expected['repository']['full_name']}/{links[push.name]}"
    yield from differences(expected, actual)


def take(requests, push):
    """Removes and returns the webhooks of one push. Gitea sends them concurrently, so they are keyed by event."""
    count = 2 if push.before == ZERO or push.name == "delete tag" else 1
    wait_for(f"{count} webhooks for {push.name}", lambda: len(requests) >= count)
    return {request.headers["x-gitea-event"]: request for request in (requests.pop(0) for _ in range(count))}


def test_webhooks_match_gitea(surehook, repository, tmp_path):
    found = {}
    with recorder() as (their_url, theirs), recorder() as (our_url, ours), gitea.start(tmp_path / "log") as forge:
        created = forge.create_repository(repository.name, their_url, SECRET)
        identity = {"web-url": "html_url", "clone-url": "clone_url", "ssh-url": "ssh_url", "forge-id": "id"}
        surehook("repo", "set", repository.full_name, *(f"--{flag}={created[key]}" for flag, key in identity.items()))
        repository.add_endpoint(our_url, "gitea", *all_events("gitea"))

        clone = Clone(tmp_path / "clone", forge.remote(repository.name), repository.remote)
        for push in every_kind_of_push(clone):
            expected, actual = take(theirs, push), take(ours, push)
            assert actual.keys() == expected.keys(), push.name
            for event in expected:
                for difference in compare(clone, push, expected[event], actual[event]):
                    found.setdefault(difference, f"{push.name}, {event} event")
    assert theirs == ours == []
    assert not found, "\n".join(f"{difference} ({where})" for difference, where in found.items())
