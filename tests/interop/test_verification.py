"""The receivers in examples/verify accept surehook's webhooks and no others, and the guide quotes their code."""

import re
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from harness.history import Clone
from harness.processes import TIMEOUT_S, environment, free_port, installed, server, wait_for
from harness.surehook import Repository
from harness.web import recorder

ROOT = Path(__file__).parents[2]
# The language of the guide's code block, the source file and the command.
EXAMPLES = {
    "python": ("python", "verify.py", ["bin/python", "verify.py"]),
    "node": ("js", "verify.js", ["node", "verify.js"]),
    "go": ("go", "main.go", ["./verify"]),
}


@pytest.fixture(scope="module")
def webhook(surehook, tmp_path_factory):
    """A generated secret, and the webhook of a push that surehook has signed with it."""
    repository = Repository(surehook, "verified")
    with recorder() as (url, requests):
        endpoint = surehook(
            "endpoint", "add", "verified", "--repo", repository.full_name, "--url", url, "--allow-private"
        )
        clone = Clone(tmp_path_factory.mktemp("verified") / "clone", repository.remote)
        clone.commit("Add a café in 日本", "README.md")
        clone.git("push", repository.remote, "main")
        [request] = wait_for("the webhook", lambda: requests)
    return endpoint["secret"], request


def post(port, body, headers):
    request = urllib.request.Request(f"http://127.0.0.1:{port}/", body, headers)
    try:
        return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=TIMEOUT_S).status
    except urllib.error.HTTPError as error:
        return error.code


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=getattr(pytest.mark, f"verify_{name}")) for name in EXAMPLES]
)
def test_only_the_unchanged_webhook_is_accepted(name, webhook, tmp_path):
    secret, request = webhook
    body, headers = request.body, request.headers
    _, _, command = EXAMPLES[name]
    port, log = free_port(), tmp_path / "log"
    with server(
        [*command, str(port)], port, log, cwd=installed(f"verify_{name}"), env=environment(WEBHOOK_SECRET=secret)
    ):
        assert post(port, body.replace(b"main", b"next"), headers) == 401
        assert post(port, body, headers | {"webhook-id": "another"}) == 401
        assert post(port, body, headers | {"webhook-signature": "malformed"}) == 401
        assert post(port, body, {}) == 401
        assert post(port, body, headers) == 202
    assert re.findall(r"^verified (.*)", log.read_text(), re.MULTILINE) == [headers["webhook-id"]]


@pytest.mark.guides
@pytest.mark.parametrize("name", EXAMPLES)
def test_the_guide_quotes_the_example(name):
    language, file, _ = EXAMPLES[name]
    guide = (ROOT / "docs/guides/receiving-webhooks.md").read_text(encoding="utf-8")
    [block] = re.findall(rf"^```{language}\n(.*?)^```", guide, re.MULTILINE | re.DOTALL)
    source = (ROOT / "examples/verify" / name / file).read_text(encoding="utf-8")
    for excerpt in block.split("\n\n"):
        assert " ".join(excerpt.split()) in " ".join(source.split())
