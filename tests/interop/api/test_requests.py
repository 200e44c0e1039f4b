"""The API's errors, paging, masking, publishing, audit log and share of the database."""

import subprocess
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from harness.api import CREDENTIAL, Api, database_url, project
from harness.processes import environment, free_port, run, server, wait_for

pytestmark = pytest.mark.api

EVENT = {"event_type": "order.paid", "aggregate_id": "order-1", "payload": {}}
MIB = 1024 * 1024


@pytest.fixture(scope="module")
def shop(api, tmp_path_factory):
    with project(api, "shop", tmp_path_factory.mktemp("api")) as created:
        yield created


@pytest.fixture
def psql(surehook):
    return ["psql", "-XAtq", "-vON_ERROR_STOP=1", "-d", database_url(surehook)]


def test_every_rejection_is_a_problem(api, shop):
    for status, mention, *request in [
        (404, "no route", "GET", ""),
        (404, "no repository", "GET", f"/repositories/{shop.repository}/typo"),
        (404, "Did you mean shop?", "GET", "/endpoints/shpo"),
        (405, "PUT", "PUT", "/jobs"),
        (405, "POST", "POST", "/openapi.json"),
        (400, "UUID", "GET", "/jobs/1"),
        (400, "UTF-8", "GET", "/endpoints/%ff"),
        (400, "NUL", "GET", "/endpoints/a%00"),
        (400, "NUL", "GET", "/events?ref=%00"),
        (400, "repo", "GET", "/events?repo=a"),
        (400, "since", "GET", "/events?since=soon"),
        (400, "limit", "GET", "/events?limit=-1"),
        (422, "limit", "GET", "/events?limit=0"),
        (422, "cursor", "GET", "/endpoints?cursor=x"),
        (400, "not valid JSON", "POST", "/tokens", b"{"),
        (400, "not valid JSON", "POST", "/tokens", b"[" * 10_000),
        (400, "object", "POST", "/tokens", b"[null, true]"),
        (400, "is_admin", "POST", "/tokens", {"is_admin": "yes"}),
        (400, "u0000", "POST", "/tokens", {"note": "\0"}),
        (400, "path", "POST", "/repositories", {"name": "a", "path": "elsewhere"}),
        (400, "query string", "POST", "/dead-letters/replay?dry_run=true", {"filter": {"endpoint": "shop"}}),
        (400, "dry_run", "DELETE", "/endpoints/none?dry_run=true"),
        (400, "secret", "POST", "/endpoints/none/rotate-secret", {"secret": "mine"}),
        (400, "no body", "DELETE", "/repositories/none", {"purge": True}),
        (409, "exists", "POST", "/repositories", {"name": shop.repository}),
        (422, "begin with", "POST", "/repositories", {"name": "../a"}),
        (422, "reserved", "POST", "/repositories", {"name": "api/v1/x"}),
        (422, "reserved", "POST", "/events", EVENT | {"event_type": "RepositoryPushed"}),
        (422, "reserved", "POST", "/events", EVENT | {"ordering_key": "surehook.alerts/dead_letters/x"}),
        (422, "reserved", "POST", "/events", EVENT | {"aggregate_id": "surehook.alerts/dead_letters/x"}),
        (422, "aggregate_id", "POST", "/events", EVENT | {"aggregate_id": ""}),
        (422, "1 MiB", "POST", "/events", EVENT | {"payload": "x" * MIB}),
        (413, "larger", "POST", "/events", b" " * (2 * MIB + 1)),
        (413, "larger", "POST", "/events", b" " * (16 * MIB)),
    ]:
        response = api.send(*request)
        response.assert_problem(status)
        assert mention in response.text


@pytest.mark.parametrize("name", ["apis/v1/x", "API/v1/events", "team/api/v1/x"])
def test_repositories_named_like_routes_work_over_git(api, shop, name):
    api("POST", "/repositories", {"name": name})
    shop.clone.git("push", f"http://git:{api.token}@127.0.0.1:{api.port}/{name}", "main")
    wait_for("the event", lambda: api.items(f"/events?repository={name}"))


def test_pages_add_up_to_the_list(api, shop):
    api.reader("*")
    for path, key in [
        ("/endpoints", "name"),
        ("/tokens", "token_id"),
        ("/audit", "audit_id"),
        ("/deliveries", "delivery_id"),
    ]:
        pages = [api("GET", f"{path}?limit=1")]
        while cursor := pages[-1]["next_cursor"]:
            pages.append(api("GET", f"{path}?limit=1&cursor={cursor}"))
        assert len(pages) > 1
        assert [page["items"][0][key] for page in pages] == [item[key] for item in api.items(f"{path}?limit=10000")]


def test_writing_back_masked_values_keeps_the_real_ones(api, shop):
    shop.add_endpoint("shop-template", shop.url + "{{ after }}")
    for path in ("/endpoints/shop", "/endpoints/shop-template"):
        assert CREDENTIAL not in api.send("GET", path).text
        for headers in ({}, {"Surehook-Reveal": "true"}):
            shown = api("GET", path, None, headers)
            assert list(shown["headers"].values()) == [CREDENTIAL if headers else "***"]
            api("PATCH", path, {"url": shown["url"], "headers": shown["headers"]})
        for edited in ({"url": shop.url + "new?other=***"}, {"headers": {"X-Other": "***"}}, {"secret": "***"}):
            api.send("PATCH", path, edited).assert_problem(422)

        assert api("POST", f"{path}/test")["accepted"]
        sent = shop.requests[-1]
        assert sent.path.endswith(f"?key={CREDENTIAL}") and sent.headers["x-key"] == CREDENTIAL
        assert sent.headers["authorization"] == "Basic " + b64encode(f"bot:{CREDENTIAL}".encode()).decode()
    assert not api("PATCH", "/endpoints/shop", {"url": f"{shop.url}?key={CREDENTIAL}", "replace_url": True})[
        "basic_auth"
    ]


def test_an_idempotency_key_publishes_once(api, shop):
    settings = {"url": shop.url + "orders", "aggregate_id": "order-1", "allow_private": True}
    secret = api("POST", "/endpoints", {"name": "shop-orders", "settings": settings})["secret"]
    assert secret not in api.send("GET", "/endpoints/shop-orders", None, {"Surehook-Reveal": "true"}).text
    key, payload = {"Idempotency-Key": "first"}, {"total": 10**30 + 1, "rate": 1e22, "url": shop.url + "?a=b"}
    with ThreadPoolExecutor(8) as pool:
        (event,) = set(
            pool.map(lambda _: api("POST", "/events", EVENT | {"payload": payload}, key)["event_id"], range(8))
        )
    api.send("POST", "/events", EVENT, key).assert_problem(409)
    assert api("POST", "/events", EVENT | {"aggregate_id": "another-order"}, key)["event_id"] != event

    # An aggregate's events arrive in order, so a duplicate would precede this marker.
    api("POST", "/events", EVENT | {"payload": "marker"})
    wait_for("the marker", lambda: any(request.payload == "marker" for request in shop.requests))
    assert [request.payload for request in shop.requests if request.path == "/orders"] == [payload, "marker"]
    assert api("GET", f"/events/{event}")["payload"]["url"] == payload["url"]


def test_a_receiver_pulls_events_since_a_sequence_number(api, shop):
    receiver, path = api.reader(shop.repository), f"/repositories/{shop.escaped}/events"
    page = receiver("GET", path)
    assert page["items"][0]["payload"] == shop.requests[0].payload
    commit = shop.push()
    later = wait_for("the push", lambda: receiver.items(f"{path}?after={page['next_after']}&epoch={page['epoch']}"))
    assert [event["payload"]["after"] for event in later] == [commit]


def test_the_audit_log_names_actors_holds_no_secrets_and_expires(surehook, api, shop, psql):
    old = "INSERT INTO audit_log (occurred_at, actor, channel, action, target, details) SELECT now() - age::interval, '', 'cli', 'old', age, '{}'"
    run([*psql, "-c", old + " FROM unnest('{364 days,366 days}'::text[]) AS age"])
    shop.add_endpoint("shop-audited", shop.url)
    secret = surehook("endpoint", "rotate-secret", "shop-audited")["secret"]
    api.send("PATCH", "/endpoints/shop-audited", {"timeout_ms": 1}).assert_problem(422)

    entries = surehook("audit", "list", "--action=endpoint", "--target=shop-audited", "--since=1h")
    token_id = api("GET", "/me")["token_id"]
    assert [(entry["action"], entry["channel"], entry["token_id"], entry["outcome"]) for entry in entries] == [
        ("endpoint.update", "api", token_id, "failed"),
        ("endpoint.rotate_secret", "cli", None, "succeeded"),
        ("endpoint.create", "api", token_id, "succeeded"),
    ]
    assert entries[0]["actor"] == "ops" and "@" in entries[1]["actor"]
    assert entries[2]["details"]["settings"] == ["allow_private", "headers", "repository", "secret", "url"]
    assert [entry["action"] for entry in api.items(f"/audit?target={token_id}")] == ["token.create"]
    assert [entry["target"] for entry in api.items("/audit?action=old")] == ["364 days"]
    stored = run([*psql, "-c", "TABLE audit_log"])
    assert not any(text in stored for text in (CREDENTIAL, secret, api.token))


def test_blocked_requests_starve_no_push_and_survive_a_disconnect(api, shop, psql):
    def waiting():
        return int(
            run([*psql, "-c", "SELECT count(*) FROM pg_locks WHERE relation = 'audit_log'::regclass AND NOT granted"])
        )

    with subprocess.Popen(psql, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment()) as lock:
        print("BEGIN; LOCK audit_log; SELECT 'locked';", file=lock.stdin, flush=True)
        assert lock.stdout.readline() == "locked\n"
        with closing(api.begin("POST", "/repositories", {"name": "api-test/abandoned"})):
            wait_for("the change to block", waiting)
        blocked = [api.begin("GET", "/audit") for _ in range(40)]
        wait_for("the quota to fill", lambda: waiting() >= 4)
        commit = shop.push()
        wait_for("the webhook", lambda: any(commit.encode() in request.body for request in shop.requests))
        assert waiting() == 4
    for connection in blocked:
        with closing(connection):
            assert connection.getresponse().status in (200, 503)
    wait_for(
        "the change", lambda: [e for e in api.items("/audit?target=api-test/abandoned") if e["outcome"] == "succeeded"]
    )


def test_a_worker_serves_the_api_without_repository_files(surehook, api, shop, tmp_path):
    worker = Api(free_port(), api.token)
    command = [
        surehook.command[0],
        "worker",
        "--database-url",
        database_url(surehook),
        f"--listen=127.0.0.1:{worker.port}",
    ]
    with server(command, worker.port, tmp_path / "log"):
        assert worker("GET", f"/deliveries/{shop.published}")["status"] == "published"
        worker.send("POST", "/repositories", {"name": "api-test/homeless"}).assert_problem(503)
        worker.send("GET", "/nothing").assert_problem(404)
