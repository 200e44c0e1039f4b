"""Responses from a forge's API."""

from uuid import uuid4

import pytest
from harness.api import database_url
from harness.flood import sink
from harness.limits import LIMITS, MIB, covers, covers_each
from harness.processes import run, wait_for
from test_response_limits import OK, responding

pytestmark = pytest.mark.limits
NEXT = b'Link: <?page=2>; rel="next"\r\n'


def listing(body, headers=b""):
    return OK + headers + b"Connection: close\r\nContent-Length: %d\r\n\r\n" % len(body) + body


@covers_each(
    "response,cause",
    ("Response of a forge's API", lambda limit: listing(b"[]".ljust(limit + 1)), "larger than {} bytes"),
    ("Values in a forge's response", lambda limit: listing(b"[%b0]" % (b"0," * limit)), "more than {} values"),
    ("Pages of a forge's list", lambda _: listing(b"[]", NEXT), "more than {} pages"),
)
def test_a_listing_beyond_a_limit_fails(surehook, tmp_path, limit, response, cause):
    (tmp_path / "token").write_text("token")
    with responding(response(limit)) as url:
        options = ["--kind=gitea", f"--url={url}", "--allow-private", "--org=acme", f"--token-file={tmp_path}/token"]
        assert cause.format(limit) in run(
            ["sh", "-c", '! "$@" 2>&1', "-", *surehook.command, "forge", "add", "f", *options]
        )


@pytest.fixture
def statuses_after_flood(surehook, api, connection, add_endpoint):
    """Pushes to two repositories, and floods one of the commits before the CI reports on both. Waits until both builds
    have finished, and returns the flooded commit's stored statuses."""

    def flood(count, description):
        forge = connection.forge
        with sink() as receiver:
            name = add_endpoint(
                {"url": receiver.url, "repository": "acme/*", "expect_status": "ci", "expect_within_s": 1}
            )
            flooded, ordinary = forge.mock("commit", "acme/a", "main"), forge.mock("commit", "acme/b", "main")
            for _ in range(count):
                forge.report(flooded, "flood", description)
            forge.report(flooded, "ci", description)
            forge.report(ordinary, "ci")
            for repository in ("acme/a", "acme/b"):
                connection.send(connection.body(repository, 200, flooded), "push")
            builds = f"/builds?endpoint={name}&state=finished"
            wait_for("both builds", lambda: len(api.items(builds)) == 2)
        stored = f"SELECT count(*) FROM commit_statuses WHERE sha = '{flooded}'"
        return int(run(["psql", database_url(surehook), "-Atc", stored]))

    return flood


@covers("Statuses read from a forge")
def test_the_newest_statuses_are_read(statuses_after_flood, limit):
    assert statuses_after_flood(LIMITS["Pages of a forge's list"] * 50 + 1, "") == limit


@covers("Text in a forge's response")
def test_long_descriptions_on_many_pages(statuses_after_flood, limit):
    size = 300_000
    assert size > limit
    pages = LIMITS["Response of a forge's API, with its long texts"] // (50 * size) + 1
    assert statuses_after_flood(1700, "x" * size) == 50 * pages


@covers("Response of a forge's API, with its long texts")
def test_a_page_of_statuses_ends_at_the_limit(statuses_after_flood, limit):
    assert statuses_after_flood(60, "x" * 3 * MIB) == limit // (3 * MIB)


@covers("Stored hooks that no endpoint selects")
def test_only_unselected_hooks_are_dropped(surehook, connection, add_endpoint, limit):
    def count(change):
        run(["psql", database_url(surehook), "-c", f"UPDATE forge_unselected_hooks SET {change}"])

    def is_stored(event):
        return connection.send(connection.body("acme/d", 1024, uuid4().hex), event).startswith("Stored")

    assert is_stored("release")
    count(f"bytes = {limit - 2048}")
    assert [is_stored("release") for _ in range(2)] == [True, False]
    with sink() as receiver:
        add_endpoint({"url": receiver.url, "repository": "acme/*", "format": "gitea", "event_types": ["issues"]})
        assert is_stored("issues")
        wait_for("the delivery", lambda: receiver.digests)
    count("day = day - 1")
    assert is_stored("release")
