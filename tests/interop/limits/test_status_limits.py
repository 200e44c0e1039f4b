"""Commit statuses and build deadlines."""

import json
import secrets
from contextlib import closing
from http.client import HTTPConnection

import pytest
from harness.api import database_url
from harness.limits import covers, covers_each
from harness.network import fetch
from harness.processes import TIMEOUT_S, run

pytestmark = pytest.mark.limits


@pytest.fixture
def statuses(api, routes):
    """Creates a status of a new commit, or lists its statuses. Returns the HTTP status and the body."""
    path = f"/api/v3/repos/empty/statuses/{secrets.token_hex(20)}"
    with closing(HTTPConnection("127.0.0.1", api.port, timeout=TIMEOUT_S)) as connection:

        def call(query="", size=0, **fields):
            body = None if query else json.dumps({"state": "success"} | fields).ljust(size)
            connection.request("GET" if query else "POST", path + query, body, {"Authorization": f"token {api.token}"})
            response = connection.getresponse()
            return response.status, json.load(response)

        yield call


@covers_each(
    "fields,status",
    ("Status body", lambda n: {"size": n}, 413),
    ("Status context", lambda n: {"context": "é" * n}, 422),
    ("Status target URL", lambda n: {"target_url": "https://ci.test/".ljust(n, "u")}, 422),
)
def test_fields(statuses, limit, fields, status):
    assert statuses(**fields(limit))[0] == 201
    code, body = statuses(**fields(limit + 1))
    assert code == status and str(limit) in body["message"]


@covers("Status description")
def test_a_long_description_is_cut(statuses, limit):
    assert statuses(description="é" * (limit + 1))[1]["description"] == "é" * limit


@covers_each("context", ("Statuses per commit and context", lambda _: "ci"), ("Contexts per commit", str))
def test_counts(statuses, limit, context):
    assert [statuses(context=context(number))[0] for number in range(limit + 1)] == [201] * limit + [422]
    assert statuses(context="0")[0] == 201


@covers("Statuses of commits that no push lists")
def test_old_statuses_of_unknown_commits_make_room(surehook, api, canary, push_is_delivered, limit):
    def sql(statement):
        return run(["psql", database_url(surehook), "-Atc", statement])

    def report(sha):
        headers = {"Authorization": f"token {api.token}"}
        assert (
            fetch(api.port, f"/api/v3/repos/team/canary/statuses/{sha}", headers, '{"state":"success"}').status == 201
        )

    push_is_delivered()
    pushed, unknown = canary.git("rev-parse", "main"), secrets.token_hex(20)
    report(pushed)
    report(unknown)
    sql(f"""INSERT INTO commit_statuses (repository_id, sha, state, context, creator)
            SELECT repository_id, lpad(n::text, 40, 'f'), 'success', 'flood', 'ci'
              FROM commit_statuses, generate_series(1, {limit - 2}) AS n WHERE sha = '{unknown}'""")
    oldest = f"SELECT sha FROM commit_statuses WHERE sha IN ('{pushed}', '{unknown}') ORDER BY status_id"
    for kept in ([pushed, unknown], [pushed]):
        report(secrets.token_hex(20))
        assert sql(oldest).split() == kept


@covers("Statuses per page")
def test_pages(statuses, limit):
    for _ in range(limit + 1):
        statuses()
    assert [len(statuses(f"?per_page={limit + 1}&page={page}")[1]) for page in (1, 2)] == [limit, 1]


DEPLOY_HOOK = {"send": "if-passed", "branches": ["main"]}


@covers_each(
    "name,settings",
    ("Expected status glob", "glob", lambda n: {"expect_status": "c" * n}),
    ("Required statuses", "required", lambda n: DEPLOY_HOOK | {"require_status": [f"c{i}" for i in range(n)]}),
    ("Build deadline", "deadline", lambda n: {"expect_status": "*", "expect_within_s": n}),
)
def test_endpoint_options(api, routes, limit, name, settings):
    base = {"url": f"{api.url}/", "repository": "empty", "allow_private": True}
    api.send("POST", "/endpoints", {"name": name, "settings": base | settings(limit + 1)}).assert_problem(422)
    api("POST", "/endpoints", {"name": name, "settings": base | settings(limit)})
    api("DELETE", f"/endpoints/{name}")
