"""The github format passes Octokit's JSON Schema and GitHub's OpenAPI description."""

import json

import pytest
from harness.history import MANY_COMMITS, every_kind_of_push
from harness.processes import installed, run
from harness.surehook import all_events
from harness.web import recorder

pytestmark = pytest.mark.schemas


def validate(events):
    return json.loads(run(["node", installed("node") / "validate.js"], input=json.dumps(events)))


def test_every_event_passes_both_schemas(surehook, repository, clone):
    with recorder() as (url, requests):
        repository.add_endpoint(url, "github", *all_events("github"))
        pushes = list(every_kind_of_push(clone))
        repository.assert_published(len(pushes))
        surehook("endpoint", "test", repository.name)
    events = [(request.headers["x-github-event"], request.payload) for request in requests]
    assert {name for name, _ in events} == {"push", "create", "delete", "ping"}

    payloads = [payload for name, payload in events if name == "push"]
    by_name = {push.name: payload for push, payload in zip(pushes, payloads, strict=True)}
    assert by_name["create branch"]["created"]
    assert by_name["force"]["forced"]
    assert by_name["delete branch"]["deleted"]
    assert not any(by_name["update"][flag] for flag in ("created", "forced", "deleted"))
    assert 0 < len(by_name["truncated"]["commits"]) < MANY_COMMITS

    # The last event is invalid on purpose, to show that both validators are active.
    *results, control = validate([*events, ("push", by_name["update"] | {"commits": None})])
    assert control == ["octokit push: /commits must be array", "openapi push: /commits must be array"]
    errors = sorted({error for result in results for error in result})
    assert not errors, "\n".join(errors)
