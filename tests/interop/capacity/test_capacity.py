"""No stored row and no route can stop a server under the memory cap. The tests share one server, and run in this order."""

import json
import re
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection, IncompleteRead
from typing import Any
from urllib.parse import quote, urlencode

import pytest
from harness.largest import (
    ATTEMPTS,
    BROKEN_ENDPOINT,
    BUNDLES,
    CROWDED_ENDPOINTS,
    REPOSITORY,
    Site,
    bundle,
    largest_site,
)
from harness.limits import LIMITS, MIB, Route, covers
from harness.network import fetch
from harness.processes import TIMEOUT_S, wait_for
from harness.routes import Operation, every_operation

pytestmark = pytest.mark.capacity
CLIENTS = 32
# This many of the clients of a change send the most values that its body can have.
FLOODING_CLIENTS = 2
# The export has every CA bundle, which is more than one request may take.
TOO_LARGE = "GET /api/v1/manifest"
# These run last, because the other routes need the records.
DESTRUCTIVE = re.compile(r"^DELETE|rename|detach|remove|unfollow|revoke|replay$|redeliver")


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with largest_site(tmp_path_factory.mktemp("capacity")) as created:
        yield created


def wait_for_health_checks(site: Site, is_broken: bool) -> None:
    """Returns when they have examined the last endpoint, and have opened or resolved its alert."""

    def has_changed() -> bool:
        site.assert_alive("the health checks")
        alerts = site.sql("SELECT count(*) FROM alerts WHERE kind = 'endpoint_invalid' AND resolved_at IS NULL")
        return alerts == str(int(is_broken))

    wait_for("the health checks", has_changed, pause_s=1)


def wait_until_none_remain(site: Site, what: str, remaining: Callable[[], int]) -> None:
    """Fails if the number stops falling. The total time depends on the machine."""
    left = remaining()
    while left:
        wait_for(what, lambda before=left: site.process.poll() is not None or remaining() < before, pause_s=1)
        site.assert_alive(what)
        left = remaining()


def test_the_periodic_tasks_fit_after_each_restart(site: Site) -> None:
    """A slow check rests for minutes, but every task runs after a start."""
    for routing, is_broken in (("""'{"unknown": 1}'""", True), ("NULL", False)):
        site.sql(f"UPDATE endpoints SET routing = {routing} WHERE name = '{BROKEN_ENDPOINT}'")
        site.assert_alive("the idle time")
        site.restart()
        wait_for_health_checks(site, is_broken)
        site.deliver_push()


@covers("Large endpoint settings")
def test_endpoints_with_large_settings_take_turns(site: Site, limit: int) -> None:
    assert len(bundle(site)) * BUNDLES > limit
    site.api("POST", "/events", {"event_type": "a", "aggregate_id": "a", "aggregate_name": "bundles/a", "payload": {}})
    site.deliver_push()
    wait_until_none_remain(site, "the deliveries", lambda: BUNDLES - len(site.tls_paths))


def test_lists_and_manifests_work_with_large_settings(site: Site) -> None:
    page = site.api("GET", "/endpoints?limit=10000")
    endpoints = page["items"]
    while page["next_cursor"]:
        page = site.api("GET", f"/endpoints?limit=10000&cursor={page['next_cursor']}")
        endpoints += page["items"]
    assert [endpoint["name"] for endpoint in endpoints] == site.sql("SELECT name FROM endpoints ORDER BY 1").split()
    assert sum("CN=receiver" in endpoint["ca_subjects"] for endpoint in endpoints) == BUNDLES
    applied = site.api("POST", "/manifest/apply", {"manifest": "[repositories.declared]"})
    assert (len(applied["changes"]), applied["error"]) == (1, None)


def test_responses_that_grow_sixfold_as_json_are_sent(site: Site) -> None:
    delivery = site.records["deliveries"]
    # The first attempt has no body.
    replace = f"UPDATE outbox_attempts SET response_body = {{}} WHERE delivery_id = '{delivery}' AND attempt > 1"
    page = site.sql(f"SELECT response_body FROM outbox_attempts WHERE delivery_id = '{delivery}' AND attempt = 2")
    site.sql(replace.format(f"convert_to(repeat(chr(1), {LIMITS['Response body']}), 'UTF8')"))
    attempts = site.api("GET", f"/dead-letters/{delivery}")["attempt_list"]
    assert (len(attempts), attempts[-1]["response_body"]) == (ATTEMPTS, "\x01" * LIMITS["Response body"])
    site.sql(replace.format(f"'{page}'"))


@dataclass
class Request:
    method: str
    path: str
    headers: dict[str, str]
    body: bytes | None = None

    def send(self, port: int) -> int:
        """Returns the status. A response that is aborted for another client counts as 503."""
        with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
            connection.request(self.method, self.path, self.body, self.headers)
            response = connection.getresponse()
            try:
                while response.read(MIB):
                    pass
            except IncompleteRead:
                return 503
            return 503 if response.length else response.status


def fill(path: str, site: Site, client: int) -> str:
    """Gives each placeholder its record. For an unknown noun, the clients try the records of all others."""
    records = site.records
    nouns = [segment for segment in path.split("/") if segment in records]
    unknown = list(records.values())[client % len(records)]
    known = records | {"kind": "event", "prefix": records["events"][:13]}

    def value(placeholder: re.Match[str]) -> str:
        found = known.get(placeholder[1]) or (records[nouns[0]] if nouns else unknown)
        return quote(found, safe="" if path.startswith("/api/v1") else "/")

    return re.sub(r"\{\*?(\w+)\}", value, path)


def api_body(path: str, site: Site, client: int) -> bytes:
    """The largest valid body, if the route is known to take a large one."""
    largest = {"ca_certificates": bundle(site)} if path.startswith("/api/v1/endpoints") and client == 0 else {}
    bodies: dict[str, Any] = {
        "/api/v1/events": {"event_type": "a", "aggregate_id": "a", "payload": "x" * (LIMITS["Event payload"] - 2)},
        "/api/v1/endpoints/{name}": largest,
        "/api/v1/endpoints/{name}/backfill-preview": {"since": 3_600_000},
        # No other forge may be contacted.
        "/api/v1/forges": {"url": site.forge.url},
        "/api/v1/manifest/apply": {"offline": True, "manifest": f"a = [{'1, ' * (LIMITS['Manifest'] // 3 - 5)}]"},
    }
    if client >= CLIENTS - FLOODING_CLIENTS:
        return b'{"items": [' + b"0," * (LIMITS["API body"] // 2 - 10) + b"0]}"
    return json.dumps(bodies.get(path, {})).encode()


def requests_for(operation: Operation, site: Site) -> list[Request]:
    # A session of its own, because one route signs out.
    signed_in = Route(site.api.port, "/-/sign-in", {}).post(f"token={site.api.token}".encode())
    headers = {"Cookie": signed_in.headers["Set-Cookie"].split(";")[0]}
    form = fetch(site.api.port, "/-/tokens/new", headers).text
    csrf = re.findall(r'name="csrf" value="([^"]+)"', form)[0]
    headers |= {"Authorization": f"Bearer {site.api.token}", "X-Gitea-Signature": "0" * 64}
    if service := re.search(r"/(git-[\w-]+)$", operation.path):
        headers["Content-Type"] = f"application/x-{service[1]}-request"
    requests = []
    for client in range(CLIENTS):
        path = fill(operation.path, site, client)
        body = None
        if operation.method == "GET":
            query = {"q": "e"} if path.endswith("/search") else {}
            if operation.takes_limit and client % 8 == 0:
                query["limit"] = "1000" if "/repositories/" in path else str(LIMITS["List page"])
            path += f"?{urlencode(query)}" if query else ""
        elif operation.path.startswith("/api/"):
            body = None if operation.method == "DELETE" else api_body(operation.path, site, client)
        else:
            body = urlencode({"csrf": csrf, "url": site.forge.url, "x": ""}).encode().ljust(LIMITS["Form"], b"x")
        requests.append(Request(operation.method, path, headers, body))
    return requests


def call_at_once(operation: Operation, site: Site) -> Counter[int]:
    requests = requests_for(operation, site)
    with ThreadPoolExecutor(CLIENTS + 1) as pool:
        responses = [pool.submit(request.send, site.api.port) for request in requests]
        push = pool.submit(site.deliver_push)
        try:
            statuses = Counter(response.result() for response in responses)
        finally:
            if site.process.poll() is not None:
                # The push would wait for its webhook.
                site.sink.digests.append("")
            site.assert_alive(operation)
        push.result()
    return statuses


def test_every_route_is_called_by_many_clients_at_once(site: Site) -> None:
    operations = every_operation(site.api)
    names = {str(operation) for operation in operations}
    assert names >= {
        "GET /api/v1/deliveries/{id}",
        "GET /-/deliveries/{id}",
        "POST /-/hooks/{id}",
        "GET /metrics",
        "GET /api/v3/repos/{repository}/commits/{commit}/status",
        "POST /{repository}.git/git-upload-pack",
    }
    assert site.records["repository"] == REPOSITORY
    operations.sort(key=lambda operation: (operation.method != "GET", bool(DESTRUCTIVE.search(str(operation)))))
    failures = {}
    for operation in operations:
        started = time.monotonic()
        statuses = call_at_once(operation, site)
        print(f"{operation}: {dict(statuses)} in {time.monotonic() - started:.1f} s", flush=True)
        is_answered = set(statuses) != {503} and all(status < 500 or status in (501, 503) for status in statuses)
        # The limit of one request must not make the largest records unreadable.
        is_readable = operation.method != "GET" or 422 not in statuses or str(operation) == TOO_LARGE
        if not (is_answered and is_readable):
            failures[str(operation)] = dict(statuses)
    assert not failures, site.log_tail()


def test_checks_and_pushes_fit_with_hundreds_of_the_largest_scopes_and_filters(site: Site) -> None:
    """Runs last, because every later push would leave its filters to hundreds of jobs."""
    copied = "aggregate_group, scopes, routing"
    site.sql(f"""
        INSERT INTO endpoints (name, url, secret, allow_private, {copied})
        SELECT 'filtered-' || n, url, 'secret', true, {copied}
          FROM endpoints, generate_series(1, {BUNDLES}) AS n WHERE name = 'crowded-0'""")
    names = [f"{number}-".ljust(LIMITS["Scope glob"] - 20, "x") for number in range(LIMITS["Scopes per endpoint"] // 2)]
    for number in range(CROWDED_ENDPOINTS):
        scopes = [f"{sign}{number}-{name}*" for sign in ("a", "!b") for name in names]
        site.add_endpoint(f"excluding-{number}", repositories=scopes)
    site.sql(f"""UPDATE endpoints SET routing = '{{"unknown": 1}}' WHERE name = '{BROKEN_ENDPOINT}'""")
    site.restart()
    wait_for_health_checks(site, is_broken=True)
    site.deliver_push()
    held = "SELECT count(*) FROM outbox_lanes WHERE held_since IS NOT NULL"
    wait_until_none_remain(site, "the jobs", lambda: int(site.sql(held)))
